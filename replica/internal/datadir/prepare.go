package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"syscall"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/wal"
)

// CheckUnused returns an error unless the data directory belongs to no node.
func CheckUnused(fsys disk.FS) error {
	id, err := ReadIdentity(fsys)
	if err == nil {
		return fmt.Errorf("data directory %s belongs to node %q of cluster %q already: use an empty one (data_dir), "+
			"or see trinas wipe", fsys.Path("."), id.Name, id.ClusterName)
	}
	if errors.Is(err, ErrNoIdentity) {
		err = CheckNoOrphan(fsys)
	}
	return err
}

// CheckNoOrphan returns an error if a directory without an identity contains data that may still belong
// to a node.
func CheckNoOrphan(fsys disk.FS) error {
	names, err := fsys.List(".")
	if errors.Is(err, fs.ErrNotExist) || slices.Contains(names, UnfinishedFile) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the data directory: %w", err)
	}
	for _, name := range []string{LogDir, cluster.Dir, VolumesDir} {
		if slices.Contains(names, name) && !isEmptyDir(fsys, name) {
			return fmt.Errorf("data directory %s has data (%s) but no identity (%s): bring that file back from a backup; "+
				"trinas rescue reads the volumes, trinas wipe removes them", fsys.Path("."), name, IdentityFile)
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

// Prepare makes an unused directory ready for an identity. It removes the leftovers of an
// interrupted Init, Join or Wipe. It then creates an empty log (on a witness, the votes file), so
// that a later start can distinguish a lost log from a new node. prepare runs before the cluster is
// contacted, so that an unwritable disk is detected in time.
func Prepare(fsys disk.FS, witness bool, segmentBytes int64, log *slog.Logger) error {
	if err := markUnfinished(fsys); err != nil {
		return err
	}
	var keep []string
	if used, err := wal.Exists(fsys.Sub(LogDir)); err == nil && !used && !witness {
		keep = []string{LogDir} // it may be a symbolic link to the log device
	}
	if err := clearData(fsys, keep...); err != nil {
		return err
	}
	if witness {
		return group.MakeVotes(fsys)
	}
	l, err := wal.Open(fsys.Sub(LogDir), wal.Options{SegmentBytes: segmentBytes}, log)
	if err != nil {
		return fmt.Errorf("make the log: %w", err)
	}
	if err := l.Close(); err != nil {
		return fmt.Errorf("make the log: %w", err)
	}
	if err := fsys.SyncDir("."); err != nil {
		return fmt.Errorf("make the log: %w", err)
	}
	return nil
}

// Undo reverts prepare after the failure err, and returns err.
func Undo(fsys disk.FS, err error) error {
	if clearErr := errors.Join(clearData(fsys), ClearUnfinished(fsys)); clearErr != nil {
		return fmt.Errorf("%w (and %s could not be cleared, which the next attempt does: %v)", err, fsys.Path("."), clearErr)
	}
	return err
}

// markUnfinished creates the data directory and durably creates UnfinishedFile in it.
func markUnfinished(fsys disk.FS) error {
	if err := fsys.MkdirAll("."); err != nil {
		return fmt.Errorf("make the data directory: %w", err)
	}
	f, err := fsys.Open(UnfinishedFile, disk.Create)
	if err == nil {
		err = errors.Join(f.Close(), fsys.SyncDir("."))
	}
	if err != nil {
		return fmt.Errorf("write to the data directory: %w", err)
	}
	return nil
}

// ClearUnfinished durably removes UnfinishedFile.
func ClearUnfinished(fsys disk.FS) error {
	err := fsys.Remove(UnfinishedFile)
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

// clearData removes everything that Entries lists, except for the names in keep.
func clearData(fsys disk.FS, keep ...string) error {
	for _, name := range Entries() {
		if slices.Contains(keep, name) {
			continue
		}
		err := fsys.RemoveAll(name)
		// a mount point cannot be removed
		if errors.Is(err, syscall.EBUSY) && isEmptyDir(fsys, name) {
			err = fsys.SyncDir(name)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("clear the data directory: %w", err)
		}
		if name == IdentityFile {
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
	return slices.Contains(names, UnfinishedFile), nil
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
	return ClearUnfinished(fsys)
}
