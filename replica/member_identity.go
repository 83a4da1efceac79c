package replica

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"trinas/replica/cluster"
	"trinas/replica/group"

	"trinas/replica/disk"
	"trinas/replica/transport"
	"trinas/replica/wal"
)

// Formats of a data directory. A version must not open a directory whose format it does not know.
const (
	identityFormat        = 1
	witnessFormat         = 2
	indirectEntriesFormat = 3 // the log may contain indirect entries
)

// identityFormatOf returns the format of a new data directory.
func identityFormatOf(witness bool) int {
	if witness {
		return witnessFormat
	}
	return identityFormat
}

// identity is the content of node.json, which identifies the node that owns the data directory.
// Init and Join write it last. A directory without it belongs to no node.
type identity struct {
	Format      int              `json:"format"`
	Cluster     string           `json:"cluster"` // 32 hex digits
	ClusterName string           `json:"cluster_name"`
	Node        uint64           `json:"node"`
	Name        string           `json:"name"`
	Witness     bool             `json:"witness,omitempty"`
	CA          string           `json:"ca"`
	Cert        string           `json:"cert"`
	Key         string           `json:"key"`
	Peers       []cluster.Member `json:"peers"` // as of the join; superseded by the cluster state

	// Keys holds the key fingerprints of all nodes, including this one (transport.Identity.Keys).
	Keys map[uint64]string `json:"keys,omitempty"`
	// Former holds this node's certificates from earlier CAs (transport.Identity.Former).
	Former []string `json:"former,omitempty"`
	// Subnet is Options.Subnet as of Init or Join. Earlier versions ignore it.
	Subnet string `json:"subnet,omitempty"`
}

// unfinishedFile exists in a data directory while Init, Join or Wipe is in progress. If the
// directory has this file and no identity, its contents are invalid, and the next Init or Join
// removes them.
const unfinishedFile = "unfinished"

func readIdentity(fsys disk.FS) (identity, error) {
	raw, err := disk.ReadFile(fsys, identityFile)
	if errors.Is(err, fs.ErrNotExist) {
		return identity{}, ErrNoIdentity
	}
	if err != nil {
		return identity{}, fmt.Errorf("read the node's identity: %w", err)
	}
	path := fsys.Path(identityFile)
	var id identity
	const next = "bring the file back from a backup, or join again with an empty data directory"
	if err := json.Unmarshal(raw, &id); err != nil {
		return identity{}, fmt.Errorf("decode %s: %w; %s", path, err, next)
	}
	if hasWrongChecksum(raw) {
		return identity{}, fmt.Errorf("%s is damaged: its checksum does not match; %s", path, next)
	}
	if id.Format != identityFormatOf(id.Witness) && (id.Witness || id.Format != indirectEntriesFormat) {
		return identity{}, fmt.Errorf("%s has format %d, this version knows up to %d: install the trinas version that wrote it", path, id.Format, indirectEntriesFormat)
	}
	if err := id.transport().Validate(); err != nil {
		return identity{}, fmt.Errorf("%s: %w; %s", path, err, next)
	}
	return id, nil
}

func (id identity) transport() transport.Identity {
	t := transport.Identity{Node: id.Node, CA: []byte(id.CA), Cert: []byte(id.Cert), Key: []byte(id.Key), Keys: id.Keys}
	for _, cert := range id.Former {
		t.Former = append(t.Former, []byte(cert))
	}
	// A malformed ID does not match the certificate, so Validate rejects it.
	hex.Decode(t.Cluster[:], []byte(id.Cluster))
	return t
}

// commit saves the identity and removes unfinishedFile, which assigns the data directory to this
// node. prepare must have been called first.
func (id identity) commit(opt Options) error {
	id.Subnet = opt.Subnet
	if err := id.save(opt.Disk); err != nil {
		return err
	}
	return clearUnfinished(opt.Disk)
}

// save durably writes id to node.json.
func (id identity) save(fsys disk.FS) error {
	raw, err := json.MarshalIndent(id, "", " ")
	if err == nil {
		err = disk.ReplaceFile(fsys, identityFile, addChecksum(append(raw, '\n')))
	}
	if err != nil {
		return fmt.Errorf("write the node's identity: %w", err)
	}
	return nil
}

// unused returns an error unless the data directory belongs to no node.
func unused(opt Options) error {
	id, err := readIdentity(opt.Disk)
	if err == nil {
		return fmt.Errorf("data directory %s belongs to node %q of cluster %q already: use an empty one (data_dir), "+
			"or see trinas wipe", opt.Disk.Path("."), id.Name, id.ClusterName)
	}
	if errors.Is(err, ErrNoIdentity) {
		err = noOrphan(opt.Disk)
	}
	return err
}

// noOrphan returns an error if a directory without an identity contains data that may still belong
// to a node.
func noOrphan(fsys disk.FS) error {
	names, err := fsys.List(".")
	if errors.Is(err, fs.ErrNotExist) || slices.Contains(names, unfinishedFile) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the data directory: %w", err)
	}
	for _, name := range []string{logDir, cluster.Dir, volumesDir} {
		if slices.Contains(names, name) && !isEmptyDir(fsys, name) {
			return fmt.Errorf("data directory %s has data (%s) but no identity (%s): bring that file back from a backup; "+
				"trinas rescue reads the volumes, trinas wipe removes them", fsys.Path("."), name, identityFile)
		}
	}
	return nil
}

// lostAndFound is the directory that every new ext4 file system contains.
const lostAndFound = "lost+found"

// isEmptyDir reports whether dir is empty apart from lostAndFound, like the mount point of a new
// file system.
func isEmptyDir(fsys disk.FS, dir string) bool {
	names, err := fsys.List(dir)
	return err == nil && (len(names) == 0 || len(names) == 1 && names[0] == lostAndFound)
}

// prepare makes an unused directory ready for an identity. It removes the leftovers of an
// interrupted Init, Join or Wipe. It then creates an empty log (on a witness, the votes file), so
// that a later start can distinguish a lost log from a new node. prepare runs before the cluster is
// contacted, so that an unwritable disk is detected in time.
func prepare(opt Options) error {
	if err := markUnfinished(opt.Disk); err != nil {
		return err
	}
	if err := clearData(opt.Disk); err != nil {
		return err
	}
	if opt.Witness {
		return group.MakeVotes(opt.Disk)
	}
	l, err := wal.Open(opt.Disk.Sub(logDir), wal.Options{SegmentBytes: opt.SegmentBytes}, opt.Log)
	if err != nil {
		return fmt.Errorf("make the log: %w", err)
	}
	if err := l.Close(); err != nil {
		return fmt.Errorf("make the log: %w", err)
	}
	if err := opt.Disk.SyncDir("."); err != nil {
		return fmt.Errorf("make the log: %w", err)
	}
	return nil
}

// undo reverts prepare after the failure err, and returns err.
func undo(opt Options, err error) error {
	if clearErr := errors.Join(clearData(opt.Disk), clearUnfinished(opt.Disk)); clearErr != nil {
		return fmt.Errorf("%w (and %s could not be cleared, which the next attempt does: %v)", err, opt.Disk.Path("."), clearErr)
	}
	return err
}

// markUnfinished creates the data directory and durably creates unfinishedFile in it.
func markUnfinished(fsys disk.FS) error {
	if err := fsys.MkdirAll("."); err != nil {
		return fmt.Errorf("make the data directory: %w", err)
	}
	f, err := fsys.Open(unfinishedFile, disk.Create)
	if err == nil {
		err = errors.Join(f.Close(), fsys.SyncDir("."))
	}
	if err != nil {
		return fmt.Errorf("write to the data directory: %w", err)
	}
	return nil
}

// clearUnfinished durably removes unfinishedFile.
func clearUnfinished(fsys disk.FS) error {
	err := fsys.Remove(unfinishedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = fsys.SyncDir(".")
	}
	if err != nil {
		return fmt.Errorf("write to the data directory: %w", err)
	}
	return nil
}

// dataDirEntries returns the names of all files and directories that a node ever stores in its data
// directory, except unfinishedFile. debian/trinas.postrm lists them too.
func dataDirEntries() (names []string) {
	for _, file := range []string{identityFile, incarnationsFile, addressesFile, removedFile, touchFile, surviveFile, group.VotesFile} {
		names = append(names, file, file+".new")
	}
	return append(names, retiredIdentityFile, disk.BallastFile, volumesDir, rebuildsDir, cluster.Dir, logDir)
}

// clearData removes everything that kept lists.
func clearData(fsys disk.FS) error {
	for _, name := range dataDirEntries() {
		err := fsys.RemoveAll(name)
		// a mount point cannot be removed
		if errors.Is(err, syscall.EBUSY) && isEmptyDir(fsys, name) {
			err = fsys.SyncDir(name)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("clear the data directory: %w", err)
		}
		if name == identityFile {
			// The identity must be durably removed before any of the data that it vouches for.
			if err := fsys.SyncDir("."); err != nil {
				return fmt.Errorf("clear the data directory: %w", err)
			}
		}
	}
	if err := fsys.SyncDir("."); err != nil {
		return fmt.Errorf("clear the data directory: %w", err)
	}
	return nil
}

// Leftovers reports whether a directory without an identity contains the leftovers of an
// interrupted Init, Join or Wipe. Such leftovers hold no valid data.
func Leftovers(fsys disk.FS) (bool, error) {
	names, err := fsys.List(".")
	if err != nil {
		return false, fmt.Errorf("read the data directory: %w", err)
	}
	return slices.Contains(names, unfinishedFile), nil
}

// Wipe removes everything that a node has stored in its data directory: identity, log and replicas.
// Nothing else may use the directory in the meantime. If Wipe is interrupted at any point, it
// leaves either the intact node or a directory that Init and Join treat as empty. Another Wipe
// completes the removal.
func Wipe(fsys disk.FS) error {
	if err := markUnfinished(fsys); err != nil {
		return err
	}
	if err := clearData(fsys); err != nil {
		return err
	}
	return clearUnfinished(fsys)
}
