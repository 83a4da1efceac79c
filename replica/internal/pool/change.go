package pool

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/env"
)

// This file adds, replaces and removes named pools. Each change first prepares the pool's subdirectory,
// and then saves the identity. After a crash in between, the same command finds and uses that
// subdirectory.

// MaxPools bounds the named pools of a node.
const MaxPools = 16

// lock keeps other changes out until unlock is called.
func (s *Set) lock(ctx context.Context) (unlock func(), err error) {
	if err := s.RequireData(); err != nil {
		return nil, err
	}
	select {
	case s.changing <- struct{}{}:
		return func() { <-s.changing }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Add adds a pool in an existing directory. If that has the subdirectory of this node's pool of that
// name, the pool continues there with its replicas. So Add also follows a disk to another mount point.
//
// If it has the subdirectory of another node's pool of that name, inherit is called with that node's ID. Unless
// that fails, the subdirectory becomes this node's.
func (s *Set) Add(ctx context.Context, name, path string, inherit func(node uint64, dir disk.FS) error) error {
	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.checkNew(name); err != nil {
		return err
	}
	p := s.Named(name)
	old, _ := s.placeOf(name)
	if p != nil {
		if _, err := p.Dir(); err == nil && old.Path == path {
			return nil
		} else if err == nil || p.IsBusy() {
			return fmt.Errorf("node %s has pool %s already, in %s: choose another name, or move it with trinas pool move", s.Name, name, old.Path)
		}
	} else if err := s.inherit(name, path, inherit); err != nil {
		return err
	}
	place, err := s.prepare(name, path, func(_ disk.FS, dir string) error {
		if p != nil && dir != old.Dir {
			return fmt.Errorf("node %s has pool %s already, and %s is not its disk: to refill a new disk, run trinas pool rebuild %[2]s", s.Name, name, path)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := s.commit(ctx, place); err != nil {
		return err
	}
	s.Log.Info("a pool was added", "event", "pool-added", "pool", name, "path", path)
	return nil
}

// inherit renames the subdirectory of another node's pool in path, if there is one and accept agrees.
func (s *Set) inherit(name, path string, accept func(node uint64, dir disk.FS) error) error {
	return newGuard(name).runWithin(diskhealth.RecoveryLimit, func() error {
		parent, names, err := s.listPoolDirs(path)
		if err != nil || len(names) != 1 {
			return err
		}
		id := s.Identity()
		node, isOfCluster := datadir.NodeOfPoolDir(id, name, names[0])
		if !isOfCluster || node == id.Node {
			return nil
		}
		if err := accept(node, parent.Sub(names[0])); err != nil {
			return err
		}
		if err := parent.Rename(names[0], newPoolDir(id, name)); err != nil {
			return err
		}
		return parent.SyncDir(".")
	})
}

func newPoolDir(id *datadir.Identity, name string) string {
	return fmt.Sprintf("%s%08x", datadir.PoolDirPrefix(id, name), uint32(env.RandomID()))
}

// listPoolDirs opens the directory that an admin has named, and returns the subdirectories of pools in it.
func (s *Set) listPoolDirs(path string) (parent disk.FS, names []string, err error) {
	if !filepath.IsAbs(path) || filepath.Clean(path) != path {
		return nil, nil, fmt.Errorf("%q is not a plain absolute path: choose another", path)
	}
	if parent, err = s.OpenDir(path); err != nil {
		return nil, nil, err
	}
	if names, err = parent.List("."); err != nil {
		return nil, nil, fmt.Errorf("%w: mount the pool's disk there", err)
	}
	return parent, slices.DeleteFunc(names, func(n string) bool { return !datadir.IsPoolDir(n) }), nil
}

func (s *Set) checkNew(name string) error {
	if err := catalog.CheckName("pool", name); err != nil {
		return err
	}
	for _, p := range s.List() {
		if strings.EqualFold(p.Name, name) && (p.IsDefault() || p.Name != name) {
			return fmt.Errorf("node %s has pool %s already, in %s: choose another name", s.Name, p.Name, p.Path())
		}
	}
	if len(s.List()) > MaxPools && s.Named(name) == nil {
		return fmt.Errorf("node %s has the maximum of %d pools: remove one, or combine disks with mdadm, LVM or ZFS", s.Name, MaxPools)
	}
	return nil
}

// Replace gives an unavailable pool a new, empty disk at path, or at its old path if that is "". The old
// disk is not used again. giveUp is called before that, unless checkSpace refuses the new disk.
func (s *Set) Replace(ctx context.Context, name, path string, checkSpace func(disk.FS) error, giveUp func() error) error {
	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := s.CheckReplace(name); err != nil {
		return err
	}
	old, _ := s.placeOf(name)
	if path == "" {
		path = old.Path
	}
	place, err := s.prepareEmpty(old, path, checkSpace)
	if err == nil {
		err = giveUp()
	}
	if err == nil {
		err = s.commit(ctx, place)
	}
	if err == nil {
		s.Named(name).ReadErrors.Reset()
		s.Log.Info("a pool has a new disk", "event", "pool-replaced", "pool", name, "path", path)
	}
	return err
}

// prepareEmpty is prepare for a directory that takes the place of old.
func (s *Set) prepareEmpty(old datadir.Pool, path string, checkSpace func(disk.FS) error) (datadir.Pool, error) {
	return s.prepare(old.Name, path, func(parent disk.FS, dir string) error {
		if _, err := parent.Stat(dir + "/" + datadir.VolumesDir); dir == old.Dir || err == nil {
			return fmt.Errorf("%s is not empty, because it has %s: mount an empty disk there", path, dir)
		}
		return checkSpace(parent)
	})
}

// CheckReplace returns the path of a named pool, or an error unless the pool is unavailable.
func (s *Set) CheckReplace(name string) (path string, err error) {
	p, err := s.find(name)
	if err != nil {
		return "", err
	}
	if _, err := p.Dir(); err == nil {
		return "", fmt.Errorf("pool %s on node %s is in service: to change to another disk, use trinas pool move; "+
			"if its disk is failing, unmount that (umount --lazy %s), and mount an empty one", name, s.Name, p.Path())
	}
	return p.Path(), nil
}

// find returns a named pool.
func (s *Set) find(name string) (*Pool, error) {
	switch p := s.Named(name); {
	case p == nil:
		return nil, fmt.Errorf("node %s has no pool %.64q: see trinas pool list", s.Name, name)
	case p.IsDefault():
		return nil, fmt.Errorf("pool %s is the data directory: see trinas node move-data and trinas node rebuild", name)
	default:
		return p, nil
	}
}

// prepare returns the place of a pool in the directory path. It durably creates the pool's subdirectory,
// unless one is there. accept is asked first, with the name of that subdirectory.
func (s *Set) prepare(name, path string, accept func(parent disk.FS, dir string) error) (datadir.Pool, error) {
	known, _ := s.placeOf(name)
	prefix, dir := datadir.PoolDirPrefix(s.Identity(), name), newPoolDir(s.Identity(), name)
	err := newGuard(name).runWithin(s.StuckAfter, func() error {
		parent, names, err := s.listPoolDirs(path)
		switch {
		case err != nil:
			return err
		case len(names) == 1 && (strings.HasPrefix(names[0], prefix) || names[0] == known.Dir):
			dir = names[0]
		case len(names) > 0:
			return fmt.Errorf("%s belongs to another pool, or to a former one: choose another directory, or delete that if nothing needs it",
				parent.Path(names[0]))
		}
		if err := accept(parent, dir); err != nil {
			return err
		}
		return errors.Join(parent.MkdirAll(dir), parent.SyncDir("."))
	})
	if err != nil {
		return datadir.Pool{}, err
	}
	return datadir.Pool{Name: name, Path: path, Dir: dir}, nil
}

// commit attaches prepared places, and records them in the identity, all at once.
func (s *Set) commit(ctx context.Context, places ...datadir.Pool) error {
	dirs := make([]*Dir, len(places))
	for i, place := range places {
		if dirs[i] = s.openDir(place); dirs[i].guard.failure() != nil {
			return fmt.Errorf("%w; check that disk, or choose another", dirs[i].guard.failure())
		}
	}
	return s.commitDirs(ctx, places, dirs)
}

// commitDirs is commit with the directory of each place, which may have failed.
func (s *Set) commitDirs(ctx context.Context, places []datadir.Pool, dirs []*Dir) error {
	named := slices.Clone(s.Identity().Pools)
	for _, place := range places {
		named = append(without(named, place.Name), place)
	}
	slices.SortFunc(named, func(a, b datadir.Pool) int { return strings.Compare(a.Name, b.Name) })
	if err := s.Save(ctx, named); err != nil {
		return err
	}
	for i, place := range places {
		p := s.Named(place.Name)
		if p == nil {
			s.insert(s.newPool(place.Name, dirs[i]))
			continue
		}
		for old := p.dir.Load(); old != dirs[i]; old = p.dir.Load() {
			if p.attach(old, dirs[i]); p.dir.Load() == dirs[i] {
				old.guard.fail(errors.New("it has a new directory"))
			}
		}
	}
	return nil
}

// without returns the places, except for that of one pool.
func without(places []datadir.Pool, name string) []datadir.Pool {
	return slices.DeleteFunc(slices.Clone(places), func(p datadir.Pool) bool { return p.Name == name })
}

// Remove removes a pool, and deletes its subdirectory if it is available. The caller makes sure that the
// pool has no replica, and gets none meanwhile.
func (s *Set) Remove(ctx context.Context, name string) error {
	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := s.find(name)
	if err != nil {
		return err
	}
	place, _ := s.placeOf(name)
	if err := s.Save(ctx, without(s.Identity().Pools, name)); err != nil {
		return err
	}
	s.mu.Lock()
	s.pools.Store(new(slices.DeleteFunc(slices.Clone(s.List()), func(other *Pool) bool { return other == p })))
	s.mu.Unlock()
	p.remove()
	s.Log.Info("a pool was removed", "event", "pool-removed", "pool", name, "path", place.Path)
	g := p.dir.Load().guard
	defer g.fail(errors.New("it was removed"))
	if g.failure() != nil {
		return nil
	}
	err = g.runWithin(s.StuckAfter, func() error {
		parent, err := s.OpenDir(place.Path)
		if err != nil {
			return err
		}
		return errors.Join(parent.RemoveAll(place.Dir), parent.SyncDir("."))
	})
	if err != nil {
		return fmt.Errorf("pool %s was removed, but %s is left: delete it by hand: %w", name, filepath.Join(place.Path, place.Dir), err)
	}
	return nil
}
