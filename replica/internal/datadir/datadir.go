// Package datadir names the files of a node's data directory, and keeps the node's identity in it. It
// prepares, wipes and moves the directory of a stopped node.
//
// A crash must never leave a directory with an identity but without the data that belongs to it, nor
// two directories that can start as the same node. Floor 3.
package datadir

import (
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/volume"
)

// The entries of a data directory, in addition to those of the packages cluster, group and disk.
const (
	IdentityFile     = "node.json"
	IncarnationsFile = "lives.json"     // package incarnation
	AddressesFile    = "addresses.json" // package addresses
	RemovedFile      = "removed.json"   // package eviction
	LastQuorumFile   = "touched.json"   // package lastquorum
	AgesFile         = "ages.json"      // package expiry
	SurviveFile      = "survive.json"   // package survive
	LogDir           = "log"            // package wal
	VolumesDir       = "volumes"        // package volume; see VolumeDir
	RebuildsDir      = "rebuild"        // package local; one directory per rebuild, named as in VolumesDir
)

// VolumeDir returns the path of a volume's directory within a data directory.
func VolumeDir(id volume.ID) string { return fmt.Sprintf("%s/%016x", VolumesDir, uint64(id)) }

// UnfinishedFile exists in a data directory while Init, Join or Wipe is in progress. If the
// directory has this file and no identity, its contents are invalid, and the next Init or Join
// removes them.
const UnfinishedFile = "unfinished"

// Entries returns the names of all files and directories that a node ever stores in its data
// directory, except UnfinishedFile. debian/trinas.postrm lists them too.
func Entries() (names []string) {
	for _, file := range []string{IdentityFile, IncarnationsFile, AddressesFile, RemovedFile, LastQuorumFile, AgesFile, SurviveFile, group.VotesFile} {
		names = append(names, file, file+".new")
	}
	return append(names, retiredIdentityFile, disk.BallastFile, diskhealth.ProbeFile, VolumesDir, RebuildsDir, cluster.Dir, LogDir)
}

// IdentityFiles returns the names of which a node's directory always has one.
func IdentityFiles() []string { return []string{IdentityFile, retiredIdentityFile, UnfinishedFile} }
