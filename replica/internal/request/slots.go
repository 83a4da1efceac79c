package request

import (
	"context"
	"slices"
	"sync"

	"trinas/replica/volume"
)

// Slots limits the operations that this node has forwarded to one primary.
//
// An operation that waits on the primary holds a call and its memory there. It may be waiting for this
// node's resync or for a repair, which need calls too. So all operations together leave a sixteenth of
// the calls free. Writes get only three quarters, which leaves the rest to reads. And an image may hold
// at most twice as much as is still free, which always leaves some to other images (Choudhury and
// Hahne, Dynamic Queue Length Thresholds, 1998). Its further operations wait here, in order.
//
// Many images of a slow volume can still use up the three quarters. So the writes of a volume that holds
// little may take up to seven eighths, less what that volume holds.
type Slots struct {
	mu     sync.Mutex
	total  int
	used   int
	writes int // the part of used that writes and discards hold
	images map[Image]*imageSlots
	turns  []*imageSlots // those with waiters

	volumeWrites map[volume.ID]int // each volume's part of writes
}

// Image names a queue of Slots. The writes and discards of each file have one. A volume's queries share
// one, and so do its other changes.
type Image struct {
	Volume volume.ID
	File   volume.FileID // 0: the queue has no writes
	Query  bool
}

// ImageOf returns the queue of an operation.
func ImageOf(vol volume.ID, op *volume.Op) Image {
	if op.Kind == volume.Write || op.Kind == volume.Deallocate {
		return Image{Volume: vol, File: op.File}
	}
	return Image{Volume: vol, Query: !op.Kind.Mutates()}
}

type imageSlots struct {
	Image
	used    int
	waiters []*slotWaiter
}

type slotWaiter struct {
	cost     int
	admitted chan struct{}
}

// Enter waits until an operation may be sent. cost is its part of total, which is all that the primary
// gives to this node's calls. Unless Enter fails with ctx's error, the caller must call Leave.
func (s *Slots) Enter(ctx context.Context, image Image, cost, total int) error {
	s.mu.Lock()
	s.total = total
	of := s.images[image]
	if of == nil {
		if s.images == nil {
			s.images, s.volumeWrites = map[Image]*imageSlots{}, map[volume.ID]int{}
		}
		of = &imageSlots{Image: image}
		s.images[image] = of
	}
	if len(of.waiters) == 0 && s.take(of, cost) {
		s.mu.Unlock()
		return nil
	}
	w := &slotWaiter{cost, make(chan struct{})}
	if of.waiters = append(of.waiters, w); len(of.waiters) == 1 {
		s.turns = append(s.turns, of)
	}
	s.mu.Unlock()

	select {
	case <-w.admitted:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(of.waiters, w); i >= 0 {
		of.waiters, cost = slices.Delete(of.waiters, i, i+1), 0
		s.turns = slices.DeleteFunc(s.turns, func(of *imageSlots) bool { return len(of.waiters) == 0 })
	}
	s.release(of, cost)
	return ctx.Err()
}

// Leave undoes Enter.
func (s *Slots) Leave(image Image, cost int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.release(s.images[image], cost)
}

// take reserves cost for an image if that fits. It needs mu.
func (s *Slots) take(of *imageSlots, cost int) bool {
	free := s.total/16*15 - s.used - cost
	if of.File != 0 {
		limit := max(s.total/4*3, s.total/8*7-s.volumeWrites[of.Volume])
		free = min(free, limit-s.writes-cost)
	}
	if s.used > 0 && (free < 0 || of.used > 0 && of.used+cost > 2*free) {
		return false
	}
	s.add(of, cost)
	return true
}

func (s *Slots) add(of *imageSlots, cost int) {
	s.used, of.used = s.used+cost, of.used+cost
	if of.File != 0 {
		s.writes += cost
		if s.volumeWrites[of.Volume] += cost; s.volumeWrites[of.Volume] == 0 {
			delete(s.volumeWrites, of.Volume)
		}
	}
}

// release frees cost, and admits waiters in turns. It needs mu.
func (s *Slots) release(of *imageSlots, cost int) {
	if s.add(of, -cost); of.used == 0 && len(of.waiters) == 0 {
		delete(s.images, of.Image)
	}
	for i := 0; i < len(s.turns); {
		next := s.turns[i]
		if !s.take(next, next.waiters[0].cost) {
			i++
			continue
		}
		close(next.waiters[0].admitted)
		next.waiters = next.waiters[1:]
		if s.turns = slices.Delete(s.turns, i, i+1); len(next.waiters) > 0 {
			s.turns = append(s.turns, next)
		}
	}
}

// SlotsAt returns the slots at a primary.
func (d *Tracker) SlotsAt(primary uint64) *Slots {
	s, known := d.slots.Load(primary)
	if !known {
		s, _ = d.slots.LoadOrStore(primary, &Slots{})
	}
	return s.(*Slots)
}
