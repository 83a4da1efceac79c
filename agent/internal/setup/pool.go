package setup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/replica"
)

// This file judges the directory of a named pool.

// LookForPool returns an error if the disk of a pool's directory has a mount unit, and is not mounted.
func LookForPool(dir string) error {
	if missing, ok := errors.AsType[*datadir.Missing](datadir.LookForDisk(dir)); ok {
		return fmt.Errorf("%s: %s", missing.Cause, missing.Do)
	}
	return nil
}

// IsOnRoot reports whether dir is on the root file system, or would be.
func (h Host) IsOnRoot(dir string) bool { return h.diskOf(dir).OnRoot }

// PreparePool checks that a directory can hold a pool, and creates it if it is missing. others are the
// node's other pools. undo removes a new directory that is still empty. It blocks while a disk hangs.
func (h Host) PreparePool(dir control.PoolDir, others []replica.PoolStatus) (undo func(), err error) {
	// Nothing changes before these checks, so a mount point without its disk stays as it is.
	if err := h.checkPath(dir.Path); err != nil {
		return nil, err
	}
	if err := LookForPool(dir.Path); err != nil {
		return nil, err
	}
	if h.IsOnRoot(dir.Path) && !dir.OnRoot {
		return nil, errors.New("it is on the root file system: mount the pool's disk there, or use trinas prepare --pool; if the pool is meant to share the root file system, add --on-root")
	}
	if err := h.checkOwnDisk(dir.Path, others); err != nil {
		return nil, err
	}
	if err := h.grant(dir.Path, false); slices.ContainsFunc(entriesOf(dir.Path), replica.IsPoolDir) {
		return func() {}, err // the node knows whose pool that is
	}
	if err := h.checkNewDir(dir.Path); err != nil {
		return nil, err
	}
	if err := h.grant(dir.Path, true); err != nil {
		return nil, err
	}
	claimed, err := claim(dir.Path)
	if err != nil {
		return nil, err
	}
	return claimed.abandon, claimed.lock.Release()
}

// checkOwnDisk refuses a directory that would fill up or fail together with another one of the node.
func (h Host) checkOwnDisk(dir string, others []replica.PoolStatus) error {
	type use struct{ what, dir string }
	uses := []use{{"the data directory", h.Config.DataDir}, {"the log", filepath.Join(h.Config.DataDir, replica.LogDir)}}
	for _, p := range others {
		if p.Name != replica.DefaultPool && p.Unavailable == "" { // the disk of an unavailable one may hang
			uses = append(uses, use{"pool " + p.Name, p.Path})
		}
	}
	own := h.diskOf(dir)
	for _, u := range uses {
		if sameFileSystem(own, h.diskOf(u.dir)) {
			return fmt.Errorf("it is on the same file system as %s (%s): a pool needs its own, so choose a directory on another disk", u.what, u.dir)
		}
		if within(resolve(dir), resolve(u.dir)) {
			return fmt.Errorf("it is below %s (%s), and would fail with that: mount its disk elsewhere", u.what, u.dir)
		}
	}
	return nil
}

// sameFileSystem also recognizes bind mounts and btrfs subvolumes, which have the same device.
func sameFileSystem(a, b control.Storage) bool {
	return a.Mount != "" && a.Device == b.Device && a.FileSystem == b.FileSystem && (a.Mount == b.Mount || !inMemory(a.FileSystem))
}

// DescribePool reports the disk that holds a pool's directory.
func (h Host) DescribePool(name, dir string) control.Pool {
	s := h.storage(dir)
	p := control.Pool{Name: name, Path: dir, Device: s.Device, Mount: s.Mount, FileSystem: s.FileSystem,
		FreeBytes: s.FreeBytes, TotalBytes: s.TotalBytes, Warnings: []string{}}
	switch {
	case inMemory(s.FileSystem):
		p.Warnings = append(p.Warnings, fmt.Sprintf("%s is in memory (%s), so a reboot loses the pool's replicas", dir, s.FileSystem))
	case s.OnRoot:
		p.Warnings = append(p.Warnings, dir+" is on the root file system, so guests can fill it and slow the host down")
	}
	return p
}
