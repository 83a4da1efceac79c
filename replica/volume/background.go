package volume

import (
	"context"
	"sync"

	"trinas/replica/volume/internal/object"
)

// RunBackground does the disk work that Apply would otherwise wait for, until ctx ends:
//
//   - It frees the blocks of removed objects and of pending punches (object/freeing.go, object/punch.go).
//   - It removes the objects that a crash has left behind (mergesources.go).
//   - It saves dirty checksums (object/sumpages.go).
//   - It reads the blocks and records that an entry is going to change in part (prefetch.go).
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
	v.objects.SetBackground(true)
	start(v.removeOrphans)
	start(v.objects.FreeLoop)
	start(v.objects.SaveSumsLoop)
	for range prefetchers {
		start(v.prefetchLoop)
	}
	workers.Wait()
	v.objects.SetBackground(false)
	cancel(nil)
	return v.broken()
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

// CloseClean closes all objects that nobody uses and that have nothing to sync.
func (v *Volume) CloseClean() { v.objects.CloseClean() }

// CloseIdle closes all objects that nobody uses, and syncs the dirty ones first. It is for a process
// without free descriptors. Any goroutine may call it, even one that waits for a descriptor in Apply.
func (v *Volume) CloseIdle() { v.objects.CloseIdle() }

// PendingPunchBytes returns the size of the ranges of a file that were discarded, and that the file
// system has yet to free. A small range counts as 128 KiB.
func (v *Volume) PendingPunchBytes(id FileID, gen uint32) uint64 {
	v.mu.RLock()
	in, e := v.table.find(id, gen)
	if e == OK {
		id = in.object()
	}
	v.mu.RUnlock()
	return v.objects.PendingPunchBytes(id)
}

// OpenObjectLimit bounds the number of objects that the volumes of a node keep open.
type OpenObjectLimit = object.Limit

// NewOpened returns a limit of most objects.
func NewOpened(most int64) *OpenObjectLimit { return object.NewLimit(most) }
