package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// How what was written to objects gets to the disk:
//
//	writeBack   all the time, little by little, so that synced writes of the log do not have to wait
//	            for thousands of others
//	capture     between two entries: what is dirty becomes what is to be flushed
//	flush       a sync of every captured object, with little left to write; then of the directories
//	            that got or lost objects
//
// Objects that are removed meanwhile need no sync. When ctx ends, what is left stays to be
// flushed and the next capture adds to it.

const (
	writebackStep  = 10 * time.Millisecond // between two waits: sleeping for less costs more than it smooths
	writebackBatch = 8                     // extents that go at once, at least: to wake for fewer does so, too
)

// writeBack has the disk write what is dirty now, extent by extent, evenly over a time; the last ones at its end.
func (s *objects) writeBack(ctx context.Context, over time.Duration) error {
	extents := s.dirtyExtents()
	begun, steps := time.Now(), max(min(len(extents)/writebackBatch, int(over/writebackStep)), 1)
	for step := 1; step <= steps; step++ {
		select {
		case <-time.After(over*time.Duration(step)/time.Duration(steps) - time.Since(begun)):
		case <-ctx.Done():
			return ctx.Err()
		}
		for _, e := range extents[len(extents)*(step-1)/steps : len(extents)*step/steps] {
			if err := s.startWriteback(e); err != nil {
				return err
			}
		}
	}
	return nil
}

type extentOf struct {
	id  FileID
	num uint32
}

func (s *objects) dirtyExtents() []extentOf {
	var extents []extentOf
	s.mu.Lock()
	for e := s.dirty.Front(); e != nil; e = e.Next() {
		o := e.Value.(*object)
		for num := range o.dirty {
			extents = append(extents, extentOf{o.id, num})
		}
	}
	s.mu.Unlock()
	slices.SortFunc(extents, func(a, b extentOf) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.num, b.num)) })
	return extents
}

// startWriteback has the kernel begin to write an extent, unless somebody else has.
func (s *objects) startWriteback(e extentOf) error {
	s.mu.Lock()
	o := s.open[e.id]
	if o == nil || o.dirty[e.num] == 0 {
		s.mu.Unlock()
		return nil
	}
	s.dirtyBytes -= int64(o.dirty[e.num])
	delete(o.dirty, e.num)
	o.refs++
	s.mu.Unlock()
	defer s.release(o)
	if err := o.file.StartWriteback(int64(e.num)*ExtentBytes, ExtentBytes); err != nil {
		return fmt.Errorf("start write-back of object %s: %w", s.fs.Path(objectPath(e.id)), err)
	}
	return nil
}

// capture gives the objects to flush, sorted.
func (s *objects) capture() []FileID {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := make([]FileID, 0, s.dirty.Len())
	for e := s.dirty.Front(); e != nil; e = e.Next() {
		o := e.Value.(*object)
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

// flush makes the captured objects and directories durable. An error other than ctx's or errOverflow is final.
func (s *objects) flush(ctx context.Context, ids []FileID) error {
	for _, id := range ids {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.syncObject(id); err != nil {
			return err
		}
	}
	if err := s.idleFailure(); err != nil {
		return err
	}
	return s.syncDirs()
}

func (s *objects) syncObject(id FileID) error {
	s.mu.Lock()
	o := s.open[id]
	if o == nil || !o.captured {
		s.mu.Unlock()
		return nil // removed, or synced by settle
	}
	o.refs++
	s.takeDirty(o)
	s.mu.Unlock()
	defer s.release(o)
	if err := o.file.Sync(); err != nil {
		return fmt.Errorf("sync object %s: %w", s.fs.Path(objectPath(id)), err)
	}
	if s.dropSynced() {
		_ = o.file.DropCached() // no more than a hint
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

func (s *objects) syncDirs() error {
	s.mu.Lock()
	dirs := sortedKeys(s.flushDirs)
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
