package object

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/replica/volume/internal/overflow"
)

// Changes of objects reach the disk in three steps:
//
//	WriteBack   all the time, little by little (writeback.go)
//	Capture     between two entries: what is dirty becomes what is to be flushed
//	Flush       a sync of every captured object, with little left to write; then of the directories
//	            that got or lost objects
//
// Objects that are removed meanwhile need no sync. If a flush is cancelled, the next Capture adds
// to what it has left.

// Capture marks the dirty objects for the next Flush, and returns them in ascending order.
func (s *Store) Capture() []ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := make([]ID, 0, s.dirty.Len())
	for e := s.dirty.Front(); e != nil; e = e.Next() {
		o := e.Value.(*Handle)
		ids = append(ids, o.id)
		o.since, o.captured = false, true
	}
	for dir := range s.changedDirs {
		s.flushDirs[dir] = struct{}{}
	}
	clear(s.changedDirs)
	slices.Sort(ids)
	return ids
}

// Flush makes the captured objects and directories durable. An error other than ctx's or ErrPending is final.
func (s *Store) Flush(ctx context.Context, ids []ID) error {
	for _, id := range ids {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.drain(ctx, id); err != nil {
			return err
		}
		if err := s.syncObject(id); err != nil {
			return err
		}
	}
	if err := s.earlyFailure(); err != nil {
		return err
	}
	return s.syncDirs()
}

func (s *Store) syncObject(id ID) error {
	s.mu.Lock()
	o := s.open[id]
	if o == nil || !o.captured {
		s.mu.Unlock()
		return nil // removed, or synced by settle
	}
	o.refs++
	s.syncingWork = s.takeDirty(o)
	s.mu.Unlock()
	defer s.Release(o)
	err := o.File.Sync()
	s.mu.Lock()
	s.syncingWork, s.syncedAt = 0, time.Now()
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("sync object %s: %w", s.fs.Path(Path(id)), err)
	}
	if s.dropSynced() {
		_ = o.File.DropCached() // no more than a hint
	}
	s.mu.Lock()
	if !o.gone {
		if o.captured = false; !o.since {
			s.dirty.Remove(o.place)
			o.place = s.clean.PushFront(o)
		}
	}
	idle := s.evictClean()
	s.mu.Unlock()
	closeAll(idle)
	return nil
}

func (s *Store) syncDirs() error {
	s.mu.Lock()
	dirs := slices.Sorted(maps.Keys(s.flushDirs))
	s.mu.Unlock()
	for _, dir := range dirs {
		if err := s.fs.SyncDir(dir); err != nil {
			return fmt.Errorf("sync directory %s: %w", s.fs.Path(dir), err)
		}
	}
	s.mu.Lock()
	clear(s.flushDirs) // only capture adds to it, and one checkpoint runs at a time
	s.mu.Unlock()
	return nil
}

// SyncRepair syncs an object and its checksums at once. It is for repairs that are in no log, and that
// a crash would therefore undo. While changes wait for free space, it does nothing. An error is final.
func (s *Store) SyncRepair(id ID) error {
	s.earlySync <- struct{}{}
	defer func() { <-s.earlySync }()
	o := s.acquireOpen(id)
	if o == nil {
		return nil // removed, or synced and closed
	}
	defer s.Release(o)
	if err := s.syncEarly(o); !errors.Is(err, overflow.ErrPending) {
		return err
	}
	return nil
}

// syncEarly syncs an object outside of Flush, and keeps an error for that. The kernel reports each error
// only once, so Flush's own sync would succeed. The caller holds earlySync.
func (s *Store) syncEarly(o *Handle) error {
	err := o.File.Sync()
	if err == nil || errors.Is(err, overflow.ErrPending) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		s.failure = fmt.Errorf("sync object %s: %w", s.fs.Path(Path(o.id)), err)
	}
	return s.failure
}

// earlyFailure waits for a running syncEarly, and returns the first error that any has had.
func (s *Store) earlyFailure() error {
	s.earlySync <- struct{}{}
	defer func() { <-s.earlySync }()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}
