package volume

import (
	"context"
	"fmt"

	"trinas/replica/disk"
)

// wake signals a channel with capacity 1. It never blocks.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// setBackground says whether freeLoop and saveSumsLoop run. Without them, changes do that work themselves.
func (s *objects) setBackground(running bool) { s.freeing.running.Store(running) }

// hasBackground returns the value of setBackground.
func (s *objects) hasBackground() bool { return s.freeing.running.Load() }

// saveSumsLoop saves dirty checksums while there are many, until ctx ends.
func (s *objects) saveSumsLoop(ctx context.Context) error {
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

func (s *objects) saveOldestSums(ctx context.Context) error {
	for ctx.Err() == nil {
		f := s.sums.oldestDirty(s.sums.backgroundLimit())
		if f == nil {
			break
		}
		o := s.acquireOpen(f.id)
		if o == nil {
			break // it is being closed, which drops its pages
		}
		err := o.file.loadAndSave()
		if s.release(o); err != nil {
			return fmt.Errorf("save checksums %s: %w", s.fs.Path(s.sums.path(f.id)), err)
		}
		if o.file != f {
			break
		}
	}
	return nil
}

// wasRecentlyUsed reports whether the checksums of the extent at off are in memory. Its data then
// probably is, too.
func (s *objects) wasRecentlyUsed(id ObjectID, off uint64) bool {
	s.mu.Lock()
	o := s.open[id]
	s.mu.Unlock()
	return o != nil && o.file.isLoaded(uint32(off/ExtentBytes))
}

// prefetch reads a block and its checksum into memory. It ignores errors, because Apply repeats the reads. It does not open an object, which
// could race with the object's removal.
func (s *objects) prefetch(id ObjectID, off uint64) {
	o := s.acquireOpen(id)
	if o == nil {
		return
	}
	defer s.release(o)
	b := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(b)
	_ = o.file.block(b, int64(off))
	_, _ = o.file.sum(int64(off))
}
