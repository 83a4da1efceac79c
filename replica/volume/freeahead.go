package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// A replica that is behind because its disk is full would never reach the deletion that frees space. So it frees ahead of its log what a
// newer table no longer has. Its objects are then ahead of its table, exactly as after an interrupted resync (consistent.go).

// FreeAheadOf removes the objects and punches the blocks that a newer table does not have. It
// changes nothing, and returns false, unless they are leastBytes or more. Otherwise the replica is
// not consistent afterwards, and Unfinished, until BeginSettle and FinishResync. No entry may be
// applied meanwhile, and the log must know LastIndirectEntry to be committed.
func (v *Volume) FreeAheadOf(ctx context.Context, t *ReceivedTable, leastBytes uint64) (begun bool, err error) {
	if err := v.awaitGate(ctx); err != nil {
		return false, err
	}
	defer v.end()
	freed, err := v.findFreed(&t.state.table)
	if err != nil || freed.bytes < leastBytes {
		return false, err
	}
	defer v.endResync()
	if err := v.beginResync(); err != nil {
		return true, err // nothing is freed yet
	}
	return true, v.free(freed)
}

// freedData is the data that this replica has and a newer table does not.
type freedData struct {
	objects []ObjectID
	holes   map[ObjectID][]Run
	bytes   uint64
}

// findFreed compares this replica with a newer table. Objects with indirect writes that are not
// applied yet stay, because they may hold the only copy of that data.
func (v *Volume) findFreed(next *table) (freedData, error) {
	stored, err := v.objects.List() // with those that an interrupted resync has fetched
	freed := freedData{holes: map[ObjectID][]Run{}}
	for _, id := range stored {
		own, newer := v.table.object(id), next.object(id)
		switch {
		case newer == nil && !v.indirectWrites.waitIn(id):
			info, _ := v.fs.Stat(object.Path(id)) // only for the sum
			freed.objects, freed.bytes = append(freed.objects, id), freed.bytes+uint64(info.AllocatedBytes)
		case newer != nil && own != nil:
			for before, after := range extent.Differences(own, newer) {
				freed.addHoles(id, &before, &after)
			}
		}
	}
	return freed, err
}

// addHoles adds each run of holes in after where before had data.
func (f *freedData) addHoles(id ObjectID, before, after *extent.Extent) {
	lost := before.Bits
	for i, word := range after.Bits {
		lost[i] &^= word
	}
	f.bytes += uint64(lost.Count()) * disk.BlockBytes
	for first := lost.Seek(0, true); first < extent.Blocks; {
		end := after.Bits.Seek(first, true)
		f.holes[id] = extent.AppendRun(f.holes[id], Run{Offset: after.Offset() + uint64(first)*disk.BlockBytes, End: after.Offset() + uint64(end)*disk.BlockBytes})
		first = lost.Seek(end, true)
	}
}

func (v *Volume) free(freed freedData) error {
	for _, id := range freed.objects {
		if err := v.objects.Remove(id); err != nil {
			return v.fail(fmt.Errorf("remove object %s: %w", v.fs.Path(object.Path(id)), err))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(freed.holes)) {
		for _, h := range freed.holes[id] {
			n := h.End - h.Offset
			if err := v.objects.Change(id, h.Offset, 0, false, func(f *object.File) error { return f.PunchHole(int64(h.Offset), int64(n)) }); err != nil {
				return v.fail(fmt.Errorf("free blocks of object %s: %w", v.fs.Path(object.Path(id)), err))
			}
		}
	}
	return nil
}

// waitIn reports whether an object has an indirect write that is not applied yet.
func (s *indirectWrites) waitIn(id ObjectID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.waiting, func(d *IndirectWrite) bool { return d.object == id })
}
