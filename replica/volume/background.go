package volume

import (
	"context"
	"fmt"
	"sync"

	"trinas/replica/disk"
)

// RunBackground does the disk work that Apply would otherwise wait for, until ctx ends:
//
//   - It frees the blocks of removed objects and of pending punches (freeing.go, punch.go).
//   - It saves dirty checksums (sumpages.go).
//   - It reads the blocks that a logged entry is going to change in part.
//
// While it is not running, Apply does all of that itself. An error makes the volume broken, and
// ends RunBackground. It must have returned before Close is called.
func (v *Volume) RunBackground(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var workers sync.WaitGroup
	start := func(work func(context.Context) error) {
		workers.Go(func() {
			if err := work(ctx); err != nil {
				cancel(v.fail(err))
			}
		})
	}
	v.objects.freeing.running.Store(true)
	start(v.objects.freeLoop)
	start(v.objects.saveSumsLoop)
	for range prefetchers {
		start(v.prefetchLoop)
	}
	workers.Wait()
	v.objects.freeing.running.Store(false)
	cancel(nil)
	return v.broken()
}

// wake signals a channel with capacity 1. It never blocks.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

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

const (
	prefetchers   = 4
	maxPrefetches = 256 // that wait; further ones are dropped
)

// blockAt names a block of an object.
type blockAt struct {
	id  ObjectID
	off uint64
}

// prefetchEdges has the blocks that a write covers in part read into memory, with their checksums.
// Apply needs both to compute the new checksum. It never blocks.
func (v *Volume) prefetchEdges(op *Op) {
	if !v.objects.freeing.running.Load() {
		return
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	in, e := v.table.find(op.File, op.Gen)
	if e != OK || op.Offset > MaxFileBytes {
		return
	}
	for i, at := range [...]uint64{op.Offset, op.end()} {
		block := at / disk.BlockBytes
		if at%disk.BlockBytes == 0 || i == 1 && op.Offset > block*disk.BlockBytes ||
			!in.blocks().Allocated(block) || v.objects.wasRecentlyUsed(in.object(), at) {
			continue
		}
		select {
		case v.prefetches <- blockAt{in.object(), at}:
		default:
		}
	}
}

// wasRecentlyUsed reports whether the checksums of the extent at off are in memory. Its data then
// probably is, too.
func (s *objects) wasRecentlyUsed(id ObjectID, off uint64) bool {
	s.mu.Lock()
	o := s.open[id]
	s.mu.Unlock()
	return o != nil && o.file.isLoaded(uint32(off/ExtentBytes))
}

func (v *Volume) prefetchLoop(ctx context.Context) error {
	for {
		select {
		case b := <-v.prefetches:
			v.prefetch(b)
		case <-ctx.Done():
			return nil
		}
	}
}

// prefetch ignores errors, because Apply repeats the reads. It does not open an object, which
// could race with the object's removal.
func (v *Volume) prefetch(at blockAt) {
	o := v.objects.acquireOpen(at.id)
	if o == nil {
		return
	}
	defer v.objects.release(o)
	b := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(b)
	_ = o.file.block(b, int64(at.off))
	_, _ = o.file.sum(int64(at.off))
}

// Overflow returns how many bytes of changes wait in memory, because the disk had no space for them.
func (v *Volume) Overflow() int64 { return v.overflow.Bytes() }

// OverflowFull reports whether Options.OverflowBytes are reached. The caller of Apply then has to wait, and to call Drain meanwhile.
func (v *Volume) OverflowFull() bool { return v.overflow.IsFull() }

// Drain writes the overflow to the disk as far as it fits, and forgets changes that the disk already holds, as after a restart. Without
// mayWrite it uses no space. It may run concurrently with everything else. An error means that this replica is broken.
func (v *Volume) Drain(mayWrite bool) error {
	if err := v.overflow.Drain(mayWrite); err != nil {
		return v.fail(err)
	}
	return nil
}
