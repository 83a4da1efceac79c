package object

import (
	"context"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// wake signals a channel with capacity 1. It never blocks.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// SetBackground says whether FreeLoop and SaveSumsLoop run. Without them, changes do that work themselves.
func (s *Store) SetBackground(running bool) { s.freeing.running.Store(running) }

// HasBackground returns the value of SetBackground.
func (s *Store) HasBackground() bool { return s.freeing.running.Load() }

// SaveSumsLoop saves dirty checksums while there are many, until ctx ends.
func (s *Store) SaveSumsLoop(ctx context.Context) error {
	for {
		select {
		case <-s.sums.crowded:
		case <-ctx.Done():
			return nil
		}
		if err := s.saveOldestSums(ctx); err != nil {
			return err
		}
	}
}

func (s *Store) saveOldestSums(ctx context.Context) error {
	for ctx.Err() == nil {
		f := s.sums.oldestDirty(s.sums.backgroundLimit())
		if f == nil {
			break
		}
		o := s.acquireOpen(f.id)
		if o == nil {
			break // it is being closed, which drops its pages
		}
		err := o.File.loadAndSave()
		if s.Release(o); err != nil {
			return fmt.Errorf("save checksums %s: %w", s.fs.Path(s.sums.path(f.id)), err)
		}
		if o.File != f {
			break
		}
	}
	return nil
}

// WasRecentlyUsed reports whether the checksums of the extent at off are in memory. Its data then
// probably is, too.
func (s *Store) WasRecentlyUsed(id ID, off uint64) bool {
	s.mu.Lock()
	o := s.open[id]
	s.mu.Unlock()
	return o != nil && o.File.isLoaded(uint32(off/extent.Bytes))
}

// Prefetch reads a block and its checksum into memory. It ignores errors, because Apply repeats the
// reads. It does not open an object, which could race with the object's removal.
func (s *Store) Prefetch(id ID, off uint64) {
	o := s.acquireOpen(id)
	if o == nil {
		return
	}
	defer s.Release(o)
	b := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(b)
	_ = o.File.Block(b, int64(off))
	_, _ = o.File.Sum(int64(off))
}

// PrefetchRecord is like Prefetch, but only has ZFS start to read the record at off.
func (s *Store) PrefetchRecord(id ID, off uint64) {
	o := s.acquireOpen(id)
	if o == nil {
		return
	}
	defer s.Release(o)
	if o.File.HasOverflow() || s.sums.isUnreadable(id, off-off%disk.BlockBytes) {
		return
	}
	if file, can := o.File.OnDisk().(disk.Prefetcher); can {
		file.Prefetch(int64(off), 1)
	}
}
