package volume

import (
	"slices"

	"trinas/replica/volume/internal/extent"
)

// Two snapshots can differ only where they take a byte from different layers. So their difference
// follows from the table, and only the layers that they do not share need to be searched. The
// extents' index of last change would not do: merges advance it, and it misses what a rollback or a
// truncation has undone.

// SnapshotRef names a snapshot. Its file may have been removed.
type SnapshotRef struct {
	File FileID
	Gen  uint32
	Name string
}

// ChangedRange is a range of bytes that were written or discarded between two snapshots.
type ChangedRange struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
	Zero   bool   `json:"zero,omitempty"` // the range is a hole now
}

// Changes is a part of the difference between two snapshots.
type Changes struct {
	Ranges    []ChangedRange `json:"ranges"`
	SizeBytes uint64         `json:"size_bytes"` // of the second snapshot
	// Next is the offset from which to continue. It equals SizeBytes after the last part.
	Next uint64 `json:"next"`
}

// Bounds of one call of Changes, which holds the table's lock.
const (
	maxChangeRanges  = 4096
	maxChangeExtents = 1024
)

// Changes returns the ranges from offset on in which the snapshot to may differ from the snapshot
// from. Resizing a copy of from to the size of to, and then copying these ranges, makes it equal to
// to. The snapshots may belong to different files, and the zero from stands for an empty file. The
// error is ENOENT if one of them is missing.
func (v *Volume) Changes(from, to SnapshotRef, offset uint64) (Changes, Errno) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	was, is := &snapshot{}, v.table.findSnapshot(to)
	if from != (SnapshotRef{}) {
		was = v.table.findSnapshot(from)
	}
	if was == nil || is == nil {
		return Changes{}, ENOENT
	}
	d := newLayerDiff(was.of, is.of)
	out := Changes{Ranges: []ChangedRange{}, SizeBytes: is.size}
	for n := 0; ; n++ {
		out.Next = min(d.nextCandidate(offset), out.SizeBytes)
		if out.Next == out.SizeBytes || n == maxChangeExtents || len(out.Ranges) >= maxChangeRanges {
			return out, OK
		}
		offset = min((out.Next/ExtentBytes+1)*ExtentBytes, out.SizeBytes)
		out.Ranges = d.compare(out.Ranges, out.Next, offset)
	}
}

func (t *table) findSnapshot(ref SnapshotRef) *snapshot {
	if at := t.snapshotOf(FileRef{File: ref.File, Gen: ref.Gen}, ref.Name); at >= 0 {
		return t.snaps[at]
	}
	return nil
}

// Closest returns, of the snapshots with one of the names, the one that differs least from to, as
// far as the sizes of their layers tell. It returns nil if none shares a layer with to.
func (v *Volume) Closest(to SnapshotRef, names []string) *NamedSnapshot {
	wanted := map[string]bool{}
	for _, name := range names {
		wanted[name] = true
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	target := v.table.findSnapshot(to)
	if target == nil {
		return nil
	}
	above, sum := map[*layer]uint64{}, uint64(0) // for each of the target's layers, the blocks above it
	for l := target.of; l != nil; l = l.below {
		above[l], sum = sum, sum+l.ext.Blocks+l.zeros.Blocks
	}
	var best *snapshot
	var least uint64
	for _, s := range v.table.snaps {
		for l, own := s.of, uint64(0); l != nil && wanted[s.name] && s != target; l = l.below {
			if blocks, shared := above[l]; shared {
				if best == nil || own+blocks <= least {
					best, least = s, own+blocks
				}
				break
			}
			own += l.ext.Blocks + l.zeros.Blocks
		}
	}
	if best == nil {
		return nil
	}
	return new(v.table.describeSnapshot(best))
}

// layerDiff compares what two layers show.
type layerDiff struct {
	from, to    *layer
	own, shared []*layer // those below one of them, and those below both
	reach       uint64   // from this offset on, one of them may show less of shared than the other
}

func newLayerDiff(from, to *layer) layerDiff {
	d := layerDiff{from: from, to: to, reach: wholeReach}
	for l := from; l != nil; l = l.below {
		d.own = append(d.own, l)
	}
	for l := to; l != nil; l = l.below {
		if at := slices.Index(d.own, l); at >= 0 {
			d.own, d.shared = slices.Delete(d.own, at, at+1), append(d.shared, l)
		} else {
			d.own = append(d.own, l)
		}
	}
	for _, l := range d.own {
		d.reach = min(d.reach, l.reach)
	}
	return d
}

// nextCandidate returns the first offset from offset on whose extent may have a difference.
func (d *layerDiff) nextCandidate(offset uint64) uint64 {
	next := uint32(extent.MaxCount)
	search := func(layers []*layer, from uint64) {
		for _, l := range layers {
			num := uint32(min(from/ExtentBytes, extent.MaxCount))
			next = min(next, l.ext.First(num), l.zeros.First(num))
		}
	}
	search(d.own, offset)
	search(d.shared, max(offset, d.reach))
	return max(offset, uint64(next)*ExtentBytes)
}

// compare appends the changes in the bytes [off, end).
func (d *layerDiff) compare(changes []ChangedRange, off, end uint64) []ChangedRange {
	was, is := d.from.parts(nil, off, end), d.to.parts(nil, off, end)
	for off < end {
		stop, zero := min(was[0].end, is[0].end), is[0].of == nil
		switch last := len(changes) - 1; {
		case was[0].of == is[0].of:
		case last >= 0 && changes[last].Offset+changes[last].Length == off && changes[last].Zero == zero:
			changes[last].Length += stop - off
		default:
			changes = append(changes, ChangedRange{Offset: off, Length: stop - off, Zero: zero})
		}
		if off = stop; was[0].end == stop {
			was = was[1:]
		}
		if is[0].end == stop {
			is = is[1:]
		}
	}
	return changes
}
