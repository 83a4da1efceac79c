package volume

import (
	"context"
	"fmt"
	"slices"

	"trinas/replica/disk"
)

// A replica that is behind because its disk is full would never reach the deletion that frees space. So it frees ahead of its log what a
// newer table no longer has. Its objects are then ahead of its table, exactly as after an interrupted resync (consistent.go).

// FreeAhead removes the objects and punches the blocks that image, the table of a replica that has applied more, does not have. It changes
// nothing, and returns false, unless they are leastBytes or more. Otherwise the replica is not consistent afterwards, and Unfinished,
// until BeginSettle and FinishResync. No entry may be applied meanwhile, and the log must know LastReceipt to be committed.
func (v *Volume) FreeAhead(ctx context.Context, image []byte, leastBytes uint64) (begun bool, err error) {
	next, err := v.decodeNewer(image)
	if err != nil {
		return false, err
	}
	select {
	case v.gate <- struct{}{}:
		defer v.end()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if err := v.broken(); err != nil {
		return false, err
	}
	gone, holes, bytes, err := v.findFreed(&next.table)
	if err != nil || bytes < leastBytes {
		return false, err
	}
	defer v.endResync()
	if err := v.beginResync(); err != nil {
		return true, err // nothing is freed yet
	}
	for _, id := range gone {
		if err := v.objects.remove(id); err != nil {
			return true, v.fail(fmt.Errorf("remove object %s: %w", v.fs.Path(objectPath(id)), err))
		}
	}
	for _, id := range sortedKeys(holes) {
		for _, h := range holes[id] {
			n := h.End - h.Offset
			if err := v.objects.change(id, h.Offset, 0, false, func(f *summedFile) error { return f.PunchHole(int64(h.Offset), int64(n)) }); err != nil {
				return true, v.fail(fmt.Errorf("free blocks of object %s: %w", v.fs.Path(objectPath(id)), err))
			}
		}
	}
	return true, nil
}

// findFreed compares this replica with a newer table. Objects with deposits that are not applied yet stay: those may be the only copy.
func (v *Volume) findFreed(next *table) (gone []ObjectID, holes map[ObjectID][]Run, bytes uint64, err error) {
	stored, err := v.objects.list() // with those that an interrupted resync has fetched
	if err != nil {
		return nil, nil, 0, err
	}
	holes = map[ObjectID][]Run{}
	for _, id := range stored {
		own, newer := v.table.object(id), next.object(id)
		switch {
		case newer == nil && !v.indirectWrites.waitIn(id):
			info, _ := v.fs.Stat(objectPath(id)) // only for the sum
			gone, bytes = append(gone, id), bytes+uint64(info.AllocatedBytes)
		case newer != nil && own != nil:
			for first, end := own.next(0); first < end; first, end = own.next(end) {
				holes[id] = newer.holes(holes[id], first*disk.BlockBytes, end*disk.BlockBytes)
			}
			for _, h := range holes[id] {
				bytes += h.End - h.Offset
			}
		}
	}
	return gone, holes, bytes, nil
}

// waitIn reports whether an object has a deposit that is not applied yet.
func (s *indirectWrites) waitIn(id ObjectID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.waiting, func(d *IndirectWrite) bool { return d.object == id })
}
