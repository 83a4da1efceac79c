package object

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/backlog"
	"trinas/replica/volume/internal/extent"
)

// This file writes dirty data back to the objects' files. The log usually shares their disk, and each
// of its synced writes waits for what is queued there. So little is ever queued: a window bounds the
// write-back in flight, and a sync finds little left to write. Without the window, the longest overwrite
// takes about five times as long. Apply never waits for write-back, which would make a replica that
// catches up six times slower.

const (
	writebackStep = 10 * time.Millisecond // between two waits: sleeping for less costs more than it smooths
	// A step has at least this much on average: waking for less does so too.
	writebackStepBytes = 32 << 10

	// WritebackWindowBytes bounds the write-back in flight, as long as that keeps up. It equals a frame
	// of the log, so that both get a similar share of a saturated disk.
	WritebackWindowBytes = 1 << 20
	// RequestCostBytes is how much more of a large write costs an SSD as much as another request.
	RequestCostBytes = 32 << 10
	// drainPasses bounds the passes before a sync. Each has twice the window of the one before.
	drainPasses = 4
	// drainTime is the time after which only a pass that has halved the dirty data is followed by another.
	// Guests refill a slow disk's backlog as fast as it is written, and the log waits for the checkpoint.
	drainTime = time.Second
	// MaxDirtyBytes is how much may be dirty before write-back stops pausing. A sync writes all of it at
	// once, and so does Linux when a file has been dirty for 30 s (vm.dirty_expire_centisecs). The log
	// waits meanwhile. An SSD writes this much in about a tenth of a second, even in scattered blocks.
	// With 64 MiB, a burst of small writes is a fifth faster, but the worst second of steady ones has half
	// of the median's throughput instead of two thirds.
	MaxDirtyBytes = 16 << 20

	// A hold of write-back bridges the gap between two entries, and ends at these limits.
	holdLingers   = 2 * time.Millisecond
	longestHold   = time.Second
	mostHeldBytes = 128 << 20
)

// WriteBack writes back what is dirty now, evenly over a time, or faster while too much is dirty.
func (s *Store) WriteBack(ctx context.Context, over time.Duration) error {
	extents, w := s.dirtyExtents(), window{objects: s}
	_, _, bytes := s.Stats()
	begun, steps := time.Now(), max(min(len(extents), int(bytes/writebackStepBytes), int(over/writebackStep)), 1)
	for step := 1; step <= steps; step++ {
		if err := w.awaitStep(ctx, begun.Add(over*time.Duration(step)/time.Duration(steps))); err != nil {
			return err
		}
		if err := w.write(ctx, extents[len(extents)*(step-1)/steps:len(extents)*step/steps]); err != nil {
			return err
		}
	}
	w.finish()
	return nil
}

// awaitStep returns at the time due, or once too much is dirty. Before it pauses, it waits for the
// write-back in flight. That could not be timed afterwards, and a disk whose speed is underestimated
// would then never be measured again.
func (w *window) awaitStep(ctx context.Context, due time.Time) error {
	s, left := w.objects, time.Until(due)
	for timer := time.After(left); left > 0 && ctx.Err() == nil; {
		s.mu.Lock()
		hurry := s.isTooDirty()
		s.mu.Unlock()
		if hurry {
			break
		}
		w.finish()
		select {
		case <-timer:
			return nil
		case <-s.tooDirty:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// drain writes an object back until a sync has little to do, unless guests keep making it dirty.
func (s *Store) drain(ctx context.Context, id ID) error {
	w, began, before := window{objects: s}, time.Now(), int64(0)
	for ; w.doublings < drainPasses; w.doublings++ {
		extents, bytes := s.dirtyExtentsOf(id)
		if bytes <= 4*WritebackWindowBytes || time.Since(began) > drainTime && bytes > before/2 {
			break
		}
		before = bytes
		if err := w.write(ctx, extents); err != nil {
			return err
		}
	}
	return nil
}

type extentOf struct {
	id  ID
	num uint32
}

func sortExtents(extents []extentOf) []extentOf {
	slices.SortFunc(extents, func(a, b extentOf) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.num, b.num)) })
	return extents
}

func (s *Store) dirtyExtents() []extentOf {
	var extents []extentOf
	s.mu.Lock()
	for e := s.dirty.Front(); e != nil; e = e.Next() {
		o := e.Value.(*Handle)
		for num := range o.dirty {
			extents = append(extents, extentOf{o.id, num})
		}
	}
	s.mu.Unlock()
	return sortExtents(extents)
}

func (s *Store) dirtyExtentsOf(id ID) (extents []extentOf, bytes int64) {
	s.mu.Lock()
	if o := s.open[id]; o != nil {
		for num, d := range o.dirty {
			extents, bytes = append(extents, extentOf{id, num}), bytes+int64(d.bytes)
		}
	}
	s.mu.Unlock()
	return sortExtents(extents), bytes
}

// window is the write-back that one goroutine has started and has not waited for.
type window struct {
	objects *Store
	started []writebackRange // the oldest first
	cost    int64

	doublings int       // of its usual size
	yieldedAt time.Time // when it last gave up waiting for a merge
}

// size returns what the window's write-back may cost. It grows with the dirty data beyond the limit.
func (w *window) size() int64 {
	s := w.objects
	s.mu.Lock()
	defer s.mu.Unlock()
	return WritebackWindowBytes * max(1<<w.doublings, s.dirtyBytes/MaxDirtyBytes)
}

// writebackRange is an extent, or a part of one.
type writebackRange struct {
	extentOf
	offset, length int64 // in the object
	cost           int64
	whole          bool // all of the extent was dirty

	work  backlog.Cost
	began time.Time
}

// writebackCost estimates the disk's work for an extent with that many dirty bytes, in bytes of one
// large write. It assumes that the dirty blocks are scattered.
func writebackCost(dirtyBytes int64) int64 {
	gaps := dirtyBytes * (extent.Bytes - dirtyBytes) / extent.Bytes
	return dirtyBytes + (gaps+disk.BlockBytes-1)/disk.BlockBytes*RequestCostBytes
}

// write starts the write-back of extents, and waits whenever the window is full. An extent that
// does not fit into the window is written in parts.
func (w *window) write(ctx context.Context, extents []extentOf) error {
	for _, e := range extents {
		w.yield(ctx)
		dirty := w.objects.takeDirtyExtent(e)
		bytes := int64(dirty.bytes)
		if bytes == 0 {
			continue
		}
		size := w.size()
		r := writebackRange{extentOf: e, length: extent.Bytes, cost: writebackCost(bytes), whole: bytes == extent.Bytes, work: dirty.work()}
		for r.cost > size {
			r.length, r.cost, r.work = r.length/2, r.cost/2, r.work/2
		}
		for r.offset = int64(e.num) * extent.Bytes; r.offset < int64(e.num+1)*extent.Bytes; r.offset += r.length {
			for len(w.started) > 0 && w.cost+r.cost > size {
				w.awaitOldest()
			}
			r.began = time.Now()
			if err := cmp.Or(ctx.Err(), w.objects.startWriteback(r)); err != nil {
				return err
			}
			w.cost, w.started = w.cost+r.cost, append(w.started, r)
		}
	}
	return nil
}

// HoldWriteback makes write-back wait until shortly after release is called. A merge reads and writes the
// same disk. If the two alternate for each extent, a hard disk spends most of its time seeking.
func (s *Store) HoldWriteback() (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.holds, s.releasedAt = s.holds-1, time.Now()
	}
}

// yield waits for the holds of write-back. If they last for longestHold, it ignores them for as long.
func (w *window) yield(ctx context.Context) {
	isHeld := func() bool {
		s := w.objects
		s.mu.Lock()
		defer s.mu.Unlock()
		return (s.holds > 0 || time.Since(s.releasedAt) < holdLingers) && s.dirtyBytes < mostHeldBytes
	}
	for began := time.Now(); time.Since(w.yieldedAt) >= longestHold && isHeld() && ctx.Err() == nil; {
		w.finish()
		if time.Sleep(holdLingers); time.Since(began) >= longestHold {
			w.yieldedAt = time.Now()
		}
	}
}

// awaitOldest waits for the oldest write-back, and measures the disk by it.
func (w *window) awaitOldest() {
	r := w.started[0]
	if w.objects.awaitWriteback(r) {
		w.objects.noteWrittenBack(r.work, r.began)
	}
	w.cost, w.started = w.cost-r.cost, w.started[1:]
}

// finish waits for all write-back. Otherwise short passes would queue any amount on a slow disk.
func (w *window) finish() {
	for len(w.started) > 0 {
		w.awaitOldest()
	}
}

// takeDirtyExtent returns an extent's dirty part, which no longer counts as dirty.
func (s *Store) takeDirtyExtent(e extentOf) dirtyExtent {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.open[e.id]
	if o == nil {
		return dirtyExtent{}
	}
	d := o.dirty[e.num]
	s.dirtyBytes -= int64(d.bytes)
	s.dirtyWork -= d.work()
	delete(o.dirty, e.num)
	return d
}

// holdDirty returns an object that has yet to be synced, or nil. Only such an object needs write-back,
// and it stays open until a Sync has reported any error. The caller releases it.
func (s *Store) holdDirty(e extentOf) (o *Handle, dirtyAgain bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o = s.open[e.id]; o == nil || !o.isDirty() {
		return nil, false
	}
	o.refs++
	return o, o.dirty[e.num].bytes != 0
}

// startWriteback has the kernel begin to write a range.
func (s *Store) startWriteback(r writebackRange) error {
	o, _ := s.holdDirty(r.extentOf)
	if o == nil {
		return nil
	}
	defer s.Release(o)
	if err := o.File.StartWriteback(r.offset, r.length); err != nil {
		return fmt.Errorf("start write-back of object %s: %w", s.fs.Path(Path(r.id)), err)
	}
	return nil
}

// awaitWriteback returns false if the object has been synced or removed meanwhile.
func (s *Store) awaitWriteback(r writebackRange) bool {
	o, dirtyAgain := s.holdDirty(r.extentOf)
	if o == nil {
		return false
	}
	defer s.Release(o)
	// The next large write can reuse the memory of a dropped range. For a few blocks that is not worth its cost.
	o.File.AwaitWriteback(r.offset, r.length, r.whole && !dirtyAgain && s.dropSynced())
	return true
}
