package volume

import (
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// This file reclaims the space of deleted snapshots, in steps that are too small to delay a guest. An unused
// layer is removed. A layer whose only user is the layer above it receives that layer's blocks, an extent at
// a time, and then replaces it. That direction moves less data: the upper layer has the writes since a
// snapshot, while the lower one often has the whole image. In a layer with several users, the blocks that
// none of them shows are freed. A Merge carries the moved bytes in its entry. A LocalMerge (localmerge.go)
// carries only their checksums.

// The limits of one FreeLayer, on which all replicas have to agree. A file system needs up to 0.1 ms to free
// a run of blocks.
const (
	trimRuns    = 256
	trimExtents = 4096 // that it examines
)

// collectGarbage applies the steps of garbage collection. The table decides what each step does. ENOTSYNC
// means that it has changed since the step was planned.
func (v *Volume) collectGarbage(index, term uint64, op *Op, r *Result) (err error) {
	v.after = effects{}
	l := v.table.layers[op.File]
	switch {
	case l == nil, op.Kind == LocalMerge && l.file != nil:
		r.Err = ENOTSYNC
	case op.Kind == FreezeTop:
		r.Err = v.freezeTop(index, l)
	case op.Kind == Merge, op.Kind == LocalMerge:
		err = v.merge(index, l, op, r)
	case l.users == 0:
		v.discard(l)
	default:
		err = v.trim(index, l, op, r)
	}
	if err != nil {
		return fmt.Errorf("object %s: %w", v.fs.Path(object.Path(op.File)), err)
	}
	v.mu.Lock()
	v.applied, v.term = index, term
	v.mu.Unlock()
	return nil
}

// discard removes a layer that nothing uses.
func (v *Volume) discard(l *layer) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.table.dropLayer(l.id)
	v.table.blocks -= l.ext.Blocks
	if l.below != nil {
		v.table.release(l.below)
	}
	l.frees++
	v.after.remove = l.id
}

// span is a run of blocks.
type span struct{ first, end uint64 }

// trim frees hidden blocks from op.Offset on. It changes the table first, so that a concurrent read of them
// starts again.
func (v *Volume) trim(index uint64, l *layer, op *Op, r *Result) error {
	if l.isVisible() {
		r.Err = ENOTSYNC
		return nil
	}
	runs, _ := unseen(l, op.Offset/disk.BlockBytes, trimRuns)
	r.Count = uint32(len(runs))
	v.mu.Lock()
	for _, s := range runs {
		l.ext.Free(s.first, s.end)
		v.table.blocks -= s.end - s.first
	}
	l.moved = index
	l.frees++
	v.mu.Unlock()
	return v.punch(l.id, runs)
}

// unseen returns the first runs of the layer's blocks that no file or snapshot shows. It examines trimExtents
// extents from block from on. next is where to continue, or 0 at the end.
func unseen(l *layer, from uint64, most int) (runs []span, next uint64) {
	last, looked := uint64(extent.MaxCount), 0
	for len(runs) < most {
		first, end := l.ext.Next(from)
		if first == end {
			return runs, 0
		}
		if num := first / extent.Blocks; num != last {
			last = num
			if looked++; looked > trimExtents {
				return runs, first
			}
		}
		eachHidden(l.above, first, end, func(first, end uint64) { runs = append(runs, span{first, end}) })
		from = end
	}
	return runs[:most], from // the next search finds the remaining runs
}

// punch punches blocks that are free in the table.
func (v *Volume) punch(id ObjectID, runs []span) error {
	v.indirectWrites.noteFreed(id)
	for _, s := range runs {
		off, n := s.first*disk.BlockBytes, (s.end-s.first)*disk.BlockBytes
		v.comparison.leave(id, off, off+n)
		if err := v.objects.Change(id, off, n, false, func(f *object.File) error { return v.objects.PunchSoon(f, off, off+n) }); err != nil {
			return err
		}
	}
	return nil
}

// merge applies one step of the merge of up into the layer below it, which has no other user.
func (v *Volume) merge(index uint64, up *layer, op *Op, r *Result) error {
	low := up.below
	switch {
	case low == nil || low.users > 1:
		r.Err = ENOTSYNC
		return nil
	case up.reach < wholeReach:
		return v.cutBelow(index, up)
	case up.ext.Blocks == 0 && up.zeros.Blocks == 0:
		v.unite(up)
		return nil
	}
	return v.moveDown(index, up, op, r)
}

// cutBelow truncates the layer below up to the part that shows through up.
func (v *Volume) cutBelow(index uint64, up *layer) error {
	low, size := up.below, up.reach
	v.mu.Lock()
	was := low.ext.Blocks
	low.limit(size, index)
	freed := was - low.ext.Blocks
	v.table.blocks -= freed
	up.reach = wholeReach
	v.mu.Unlock()
	v.indirectWrites.noteFreed(low.id)
	v.comparison.leave(low.id, size, MaxFileBytes)
	return v.objects.Truncate(low.id, size, freed)
}

// moveDown moves an extent's blocks into the layer below. It writes their bytes to blocks that are still
// hidden, then changes the table, and then frees their old place.
func (v *Volume) moveDown(index uint64, up *layer, op *Op, r *Result) error {
	num := uint32(min(op.Offset/ExtentBytes, extent.MaxCount))
	moved, payload, ok := splitMerge(op)
	e := up.ext.Find(num)
	if !ok || !e.Exists || e.Changed > op.Verifier {
		r.Err = ENOTSYNC
		return nil
	}
	low, start := up.below, uint64(num)*extent.Blocks
	var full, holes []span
	for block, end := start, start+extent.Blocks; block < end; {
		stop, state := up.run(block, end)
		switch state {
		case blockData:
			full = append(full, span{block, stop})
		case blockZeros:
			holes = append(holes, span{block, stop})
		}
		block = stop
	}
	if e.Bits != moved { // a FreeLayer came between
		r.Err = ENOTSYNC
		return nil
	}
	var err error
	if op.Kind == LocalMerge {
		err = v.copyDown(up, full, payload)
	} else if payload, err = v.withOwnBlocks(up.id, &e, payload); err == nil {
		err = v.writeDown(up, full, payload)
	}
	if err != nil {
		return err
	}
	for i, s := range holes {
		if low.ext.AnyAllocated(s.first*disk.BlockBytes, s.end*disk.BlockBytes) {
			if err := v.punch(low.id, holes[i:i+1]); err != nil {
				return err
			}
		}
	}
	v.mu.Lock()
	was := up.ext.Blocks + low.ext.Blocks
	for _, s := range full {
		low.set(s.first, s.end, false, index)
	}
	for _, s := range holes {
		low.set(s.first, s.end, true, index)
	}
	up.ext.Free(start, start+extent.Blocks)
	up.zeros.Free(start, start+extent.Blocks)
	up.moved = index
	up.frees++
	v.table.blocks -= was - up.ext.Blocks - low.ext.Blocks
	if op.Kind == LocalMerge {
		v.sources.retain(up.id, &e, index)
		full = nil
	}
	v.mu.Unlock()
	if len(full) > 0 { // one punch: the gaps are holes already, and a small hole costs a file system as much as a large one
		full = []span{{full[0].first, full[len(full)-1].end}}
	}
	return v.punch(up.id, full)
}

// writeDown writes the blocks of a Merge into the layer below up.
func (v *Volume) writeDown(up *layer, runs []span, blocks []byte) error {
	for _, s := range runs {
		off, n := s.first*disk.BlockBytes, (s.end-s.first)*disk.BlockBytes
		v.comparison.leave(up.below.id, off, off+n)
		if err := v.objects.Change(up.below.id, off, n, true, func(f *object.File) error {
			_, err := f.WriteAt(blocks[:n], int64(off))
			return err
		}); err != nil {
			return err
		}
		blocks = blocks[n:]
	}
	return nil
}

// unite makes the users of up, which is empty, use the object below it instead. mergeSteps has made sure that
// this does not lower moved where a Fill depends on it.
func (v *Volume) unite(up *layer) {
	v.mu.Lock()
	defer v.mu.Unlock()
	t, low := &v.table, up.below
	v.after.remove = up.id
	t.dropLayer(up.id)
	t.dropLayer(low.id)
	up.id, up.ext, up.zeros, up.below, up.reach, up.moved = low.id, low.ext, low.zeros, low.below, low.reach, low.moved
	up.frees++
	t.addLayer(up)
	if in := up.file; in != nil && up.users == 1 && up.below == nil && up.id == in.id {
		t.hide(in)
		t.dropLayer(up.id)
		in.ext = up.ext
		in.ext.NoteFreed(up.moved)
		in.shrinks++
	}
}
