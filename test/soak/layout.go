package main

import (
	"fmt"
	"os"
	"strings"

	"trinas/test/lab"
	"trinas/test/soak/inside"
)

// This file says which volumes there are, and where the guests' disks are.

const (
	fastVolume, slowVolume = lab.ProxmoxStorage, "bulk"
	fastPool, slowPool     = "default", "hdd"
)

// pooledVolume is a volume, with the pool where it belongs and the other one.
type pooledVolume struct{ name, pool, otherPool string }

var volumes = []pooledVolume{{fastVolume, fastPool, slowPool}, {slowVolume, slowPool, fastPool}}

func (v pooledVolume) moveAway() []string {
	return []string{"volume", "set", v.name, "--pool", v.otherPool}
}
func (v pooledVolume) moveBack() []string { return []string{"volume", "set", v.name, "--pool", v.pool} }

// guestDisk is one of a guest's disks. Its number is its index in the guest's list.
type guestDisk struct {
	volume string // in the office; the far site has only fastVolume
	serial string
	file   string // from build.sh, with its first content
}

const (
	databaseGuest, filesGuest = 100, 101
	// bulkGuest never runs. It has a small system disk and the bulk data, and a third disk that comes and goes.
	bulkGuest             = 102
	bulkDisk, scratchDisk = 1, 2
)

var guestIDs = []int{databaseGuest, filesGuest, bulkGuest}

var guestDisks = map[int][]guestDisk{
	databaseGuest: {{fastVolume, inside.SystemDisk, "root.raw"}, {fastVolume, inside.DataDisk, "wal.raw"}, {slowVolume, inside.TablesDisk, "tables.raw"}},
	filesGuest:    {{fastVolume, inside.DataDisk, "files.raw"}},
	bulkGuest:     {{volume: fastVolume}, {volume: slowVolume}},
}

// diskImage names a disk in commands.
type diskImage struct{ volume, path string }

func diskPath(guest, disk int) string {
	return fmt.Sprintf("images/%d/vm-%[1]d-disk-%d.raw", guest, disk)
}

// images returns a guest's disks in a node's cluster. The guest may be a restored one.
func (s *soak) images(n *lab.Node, guest int) (all []diskImage) {
	for i, d := range guestDisks[guest%restoredOffset] {
		if n == s.far {
			d.volume = fastVolume
		}
		all = append(all, diskImage{d.volume, diskPath(guest, i)})
	}
	return all
}

// configureGuest writes a guest's configuration for Proxmox on each node of the office, because the lab's nodes
// share no files.
func (s *soak) configureGuest(guest int) error {
	config := fmt.Sprintf("memory: %d\nname: soak%d\n", guestMemoryMiB, guest)
	for i, m := range s.images(s.office.Nodes[0], guest) {
		config += fmt.Sprintf("scsi%d: %s:%s,discard=on\n", i, m.volume, strings.TrimPrefix(m.path, "images/"))
	}
	for _, n := range s.office.Nodes {
		if err := os.WriteFile(n.GuestFile(fmt.Sprint(guest)), []byte(config), 0o600); err != nil {
			return err
		}
	}
	return nil
}
