package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// This file writes dirty data back to the objects' files. The log usually shares their disk, and each
// of its synced writes waits for what is queued there. So little is ever queued: a window bounds the
// write-back in flight, and a sync finds little left to write.

const (
	writebackStep = 10 * time.Millisecond // between two waits: sleeping for less costs more than it smooths
	// A step has at least this much on average: waking for less does so too.
	writebackStepBytes = 32 << 10

	// writebackWindowBytes bounds the write-back in flight, as long as that keeps up. It equals a frame
	// of the log, so that both get a similar share of a saturated disk.
	writebackWindowBytes = 1 << 20
	// drainPasses bounds the passes before a sync. Each has twice the window of the one before.
	drainPasses = 4
	// Write-back does not pause while more than this is dirty. Waiting saves the disk work only if
	// blocks are overwritten meanwhile, which is typical of small writes and not of whole extents.
	maxDirtyBytes        = 256 << 20
	maxWholeDirtyExtents = 64
)

// writeBack writes back what is dirty now, evenly over a time, or faster while too much is dirty.
func (s *objects) writeBack(ctx context.Context, over time.Duration) error {
	extents, w := s.dirtyExtents(), window{objects: s}
	_, _, bytes := s.stats()
	begun, steps := time.Now(), max(min(len(extents), int(bytes/writebackStepBytes), int(over/writebackStep)), 1)
	for step := 1; step <= steps; step++ {
		if err := s.awaitStep(ctx, begun.Add(over*time.Duration(step)/time.Duration(steps))); err != nil {
			return err
		}
		if err := w.write(ctx, extents[len(extents)*(step-1)/steps:len(extents)*step/steps]); err != nil {
			return err
		}
	}
	return nil
}

// isTooDirty needs mu.
func (s *objects) isTooDirty() bool {
	return s.dirtyBytes > maxDirtyBytes || s.wholeDirty > maxWholeDirtyExtents
}

// countDirty records that the dirty bytes of one extent have changed. It needs mu.
func (s *objects) countDirty(had, has uint32) {
	s.dirtyBytes += int64(has) - int64(had)
	s.wholeDirty += int(has/ExtentBytes) - int(had/ExtentBytes)
}

// awaitStep returns at the time due, or once too much is dirty.
func (s *objects) awaitStep(ctx context.Context, due time.Time) error {
	for timer := time.After(time.Until(due)); ctx.Err() == nil; {
		s.mu.Lock()
		hurry := s.isTooDirty()
		s.mu.Unlock()
		if hurry {
			break
		}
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
func (s *objects) drain(ctx context.Context, id FileID) error {
	w := window{objects: s}
	for ; w.doublings < drainPasses; w.doublings++ {
		extents, bytes := s.dirtyExtentsOf(id)
		if bytes <= 4*writebackWindowBytes {
			break
		}
		if err := w.write(ctx, extents); err != nil {
			return err
		}
	}
	return nil
}

type extentOf struct {
	id  FileID
	num uint32
}

func sortExtents(extents []extentOf) []extentOf {
	slices.SortFunc(extents, func(a, b extentOf) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.num, b.num)) })
	return extents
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
	return sortExtents(extents)
}

func (s *objects) dirtyExtentsOf(id FileID) (extents []extentOf, bytes int64) {
	s.mu.Lock()
	if o := s.open[id]; o != nil {
		for num, n := range o.dirty {
			extents, bytes = append(extents, extentOf{id, num}), bytes+int64(n)
		}
	}
	s.mu.Unlock()
	return sortExtents(extents), bytes
}

// window is the write-back that one goroutine has started and has not waited for.
type window struct {
	objects *objects
	started []startedExtent // the oldest first
	bytes   int64

	doublings int // of its usual size
}

// isFull reports whether the window is full. It grows with the dirty data beyond the limits.
func (w *window) isFull() bool {
	s := w.objects
	s.mu.Lock()
	defer s.mu.Unlock()
	return w.bytes >= writebackWindowBytes*max(1<<w.doublings, s.dirtyBytes/maxDirtyBytes, int64(s.wholeDirty/maxWholeDirtyExtents))
}

type startedExtent struct {
	extentOf
	bytes uint32
}

// write starts the write-back of extents, and waits whenever the window is full.
func (w *window) write(ctx context.Context, extents []extentOf) error {
	for _, e := range extents {
		for w.isFull() {
			w.objects.awaitWriteback(w.started[0])
			w.bytes, w.started = w.bytes-int64(w.started[0].bytes), w.started[1:]
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		bytes, err := w.objects.startWriteback(e)
		if err != nil {
			return err
		}
		if bytes > 0 {
			w.bytes, w.started = w.bytes+int64(bytes), append(w.started, startedExtent{e, bytes})
		}
	}
	return nil
}

// startWriteback has the kernel begin to write an extent, unless somebody else has. It returns the
// bytes that were dirty.
func (s *objects) startWriteback(e extentOf) (bytes uint32, err error) {
	s.mu.Lock()
	o := s.open[e.id]
	if o == nil || o.dirty[e.num] == 0 {
		s.mu.Unlock()
		return 0, nil
	}
	bytes = o.dirty[e.num]
	s.countDirty(bytes, 0)
	delete(o.dirty, e.num)
	o.refs++
	s.mu.Unlock()
	defer s.release(o)
	if err := o.file.StartWriteback(int64(e.num)*ExtentBytes, ExtentBytes); err != nil {
		return 0, fmt.Errorf("start write-back of object %s: %w", s.fs.Path(objectPath(e.id)), err)
	}
	return bytes, nil
}

// awaitWriteback waits for an extent. Only a dirty object needs that, and it stays open until a Sync
// has reported any error.
func (s *objects) awaitWriteback(e startedExtent) {
	s.mu.Lock()
	o := s.open[e.id]
	if o == nil || !o.isDirty() {
		s.mu.Unlock()
		return
	}
	o.refs++
	// The next large write can then reuse the memory. For a few blocks that is not worth its cost.
	drop := e.bytes == ExtentBytes && o.dirty[e.num] == 0
	s.mu.Unlock()
	defer s.release(o)
	o.file.AwaitWriteback(int64(e.num)*ExtentBytes, ExtentBytes, drop && s.dropSynced())
}
