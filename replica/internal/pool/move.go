package pool

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskerrors"
)

// This file gives a pool another directory while its replicas stay in service. Package local moves them.

// VacatedSuffix ends the name of the pool that Move leaves in the old directory.
const VacatedSuffix = "-old"

// Move gives an available pool a new, empty directory at path. The old one becomes a pool whose name ends with
// VacatedSuffix. around has to call commit, which makes that change, while no replica is open in the pools.
func (s *Set) Move(ctx context.Context, name, path string, checkSpace func(disk.FS) error, around func(commit func() error, pools ...*Pool) error) error {
	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := s.find(name)
	if err != nil {
		return err
	}
	old, _ := s.placeOf(name)
	vacated := datadir.Pool{Name: name + VacatedSuffix, Path: old.Path, Dir: old.Dir}
	if _, err := p.Dir(); err != nil {
		return fmt.Errorf("%w; if its disk is lost, use trinas pool rebuild", err)
	}
	if s.Named(vacated.Name) != nil || s.IsVacating(p) {
		return fmt.Errorf("node %s has pool %s, so an earlier move may not have ended: see trinas pool list", s.Name, strings.TrimSuffix(name, VacatedSuffix)+VacatedSuffix)
	}
	if err := s.checkNew(vacated.Name); err != nil {
		return fmt.Errorf("the old directory needs a pool of its own during the move: %w", err)
	}
	place, err := s.prepareEmpty(old, path, checkSpace)
	if err != nil {
		return err
	}
	if err := around(func() error { return s.commit(ctx, vacated, place) }, p); err != nil {
		return err
	}
	p.ReadErrors.MoveTo(s.Named(vacated.Name).ReadErrors)
	s.Log.Info("a pool was added", "event", "pool-added", "pool", name, "path", path)
	return nil
}

// MoveBack reverses a move: the pool and its old directory exchange their names. Only the old directory has to be
// available. around is as for Move.
func (s *Set) MoveBack(ctx context.Context, name string, around func(commit func() error, pools ...*Pool) error) error {
	unlock, err := s.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	p, old := s.Named(name), s.Vacating(name)
	if p == nil || old == nil {
		return fmt.Errorf("pool %s on node %s is not moving: see trinas pool list", name, s.Name)
	}
	if _, err := old.Dir(); err != nil {
		return fmt.Errorf("%w; see trinas health", err)
	}
	if err := around(func() error { return s.exchange(ctx, p, old) }, p, old); err != nil {
		return err
	}
	var ofNewDisk diskerrors.Counter
	p.ReadErrors.MoveTo(&ofNewDisk)
	old.ReadErrors.MoveTo(p.ReadErrors)
	ofNewDisk.MoveTo(old.ReadErrors)
	s.Log.Info("a pool was added", "event", "pool-added", "pool", name, "path", p.Path())
	return nil
}

// exchange gives each of two pools the directory of the other. That of p may have failed.
func (s *Set) exchange(ctx context.Context, p, old *Pool) error {
	kept, _ := s.placeOf(old.Name)
	left, _ := s.placeOf(p.Name)
	kept.Name, left.Name = p.Name, old.Name
	former := p.dir.Load()
	failure, hasFailed := errors.AsType[*Unavailable](former.guard.failure())
	if !hasFailed {
		return s.commit(ctx, kept, left)
	}
	keptDir, leftDir := s.openDir(kept), &Dir{path: left.Path, guard: newGuard(left.Name), former: former}
	if err := keptDir.guard.failure(); err != nil {
		return err
	}
	leftDir.guard.fail(errors.New(failure.Cause))
	return s.commitDirs(ctx, []datadir.Pool{kept, left}, []*Dir{keptDir, leftDir})
}

// IsVacating reports whether a pool is the old directory of one that has moved. Its subdirectory still has that
// pool's name.
func (s *Set) IsVacating(p *Pool) bool {
	name, isOld := strings.CutSuffix(p.Name, VacatedSuffix)
	place, _ := s.placeOf(p.Name)
	return isOld && strings.HasPrefix(place.Dir, datadir.PoolDirPrefix(s.Identity(), name))
}

// Vacating returns the old directory of a pool that is moving, or nil.
func (s *Set) Vacating(name string) *Pool {
	if p := s.Named(name + VacatedSuffix); p != nil && s.IsVacating(p) {
		return p
	}
	return nil
}

// SuccessorOf returns the pool whose old directory p is, or nil.
func (s *Set) SuccessorOf(p *Pool) *Pool {
	if !s.IsVacating(p) {
		return nil
	}
	return s.Named(strings.TrimSuffix(p.Name, VacatedSuffix))
}
