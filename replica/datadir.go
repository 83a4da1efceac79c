package replica

import (
	"context"
	"errors"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/eviction"
	"trinas/replica/internal/keys"
	"trinas/replica/volume"
)

// LogDir is the path of the log's directory within a data directory.
const LogDir = datadir.LogDir

// IdentityFile is the path of the node's identity within a data directory.
const IdentityFile = datadir.IdentityFile

// ArrivingFile marks, in a volume's directory, the copy of a move between pools. That copy is not the
// replica while another pool may have a checkpoint of the volume.
const ArrivingFile = datadir.ArrivingFile

// VolumeDir returns the path of a volume's directory within a data directory.
func VolumeDir(id volume.ID) string { return datadir.VolumeDir(id) }

// Leftovers reports whether a directory without an identity contains the leftovers of an
// interrupted Init, Join or Wipe.
func Leftovers(fsys disk.FS) (bool, error) { return datadir.Leftovers(fsys) }

// DataEntries returns the names of all files and directories that a node stores in its data directory.
func DataEntries() []string { return append(datadir.Entries(), datadir.UnfinishedFile) }

// IdentityFiles returns those of DataEntries of which a node's directory always has one.
func IdentityFiles() []string { return datadir.IdentityFiles() }

// Wipe removes everything that a node has stored in its data directory: identity, log and replicas.
func Wipe(fsys disk.FS) error { return datadir.Wipe(fsys) }

// CopyNode copies the node in from to the unused directory to, together with the caller's files
// named in extra.
func CopyNode(ctx context.Context, from, to disk.FS, extra []string, progress func(doneBytes, totalBytes int64)) error {
	return datadir.CopyNode(ctx, from, to, extra, progress)
}

// SwitchNode makes the copy that CopyNode left in to the node's data directory, and retires from.
func SwitchNode(from, to disk.FS) error { return datadir.SwitchNode(from, to) }

// Retired reports whether SwitchNode has taken the identity away from this directory.
func Retired(fsys disk.FS) bool { return datadir.Retired(fsys) }

// Membership describes a node as recorded in its data directory, whether or not its agent is
// running. Members and Volumes are as of the last local checkpoint of the cluster state, or as of
// the time the node joined.
type Membership struct {
	Cluster         string // name
	ClusterID       string
	Node            string // name
	ID              uint64
	Witness         bool
	CertificateEnds time.Time
	Members         []cluster.Member // includes this node once it has heard from the cluster
	Volumes         []cluster.Volume
	Pools           []PoolPlace   // its named pools
	Removed         *RemovedError // set if the node has learned that it was removed
}

// Inspect reads a data directory without opening the node. It returns ErrNoIdentity if the
// directory belongs to no node.
func Inspect(fsys disk.FS) (Membership, error) {
	id, err := datadir.ReadIdentity(fsys)
	if errors.Is(err, ErrNoIdentity) {
		if err := datadir.CheckNoOrphan(fsys); err != nil {
			return Membership{}, err
		}
	}
	if err != nil {
		return Membership{}, err
	}
	out := Membership{Cluster: id.ClusterName, ClusterID: id.Cluster, Node: id.Name, ID: id.Node, Witness: id.Witness,
		CertificateEnds: keys.Expiry(id.Cert), Members: id.Peers, Pools: id.Pools}
	if err := eviction.Check(fsys, id); err != nil && !errors.As(err, &out.Removed) {
		return out, err
	}
	m, _, err := cluster.Open(fsys, id.Name)
	if err != nil {
		return out, err
	}
	if s := m.State(); len(s.Nodes) > 0 {
		out.Members, out.Volumes = s.Nodes, s.Volumes
	}
	return out, nil
}
