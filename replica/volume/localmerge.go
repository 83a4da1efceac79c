package volume

import (
	"cmp"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// Every replica already has the bytes that a merge moves. A LocalMerge therefore carries only their
// CRCs, and Apply copies them from the upper layer's object, the source. For a replay, the source
// takes the place of the log (DESIGN.md, Local merges):
//
//   - It is frozen, so nothing overwrites it. FreezeTop makes a file's top layer so.
//   - Its moved blocks stay on the disk until a checkpoint covers the entry (mergesources.go).
//   - A block that does not match its checksum all the same fails in the lower layer too, and is
//     repaired from another replica.
//   - During a resync, the source may be missing, older or already emptied. Nothing is copied then.

// spareLayers keeps FreezeTop from taking the last layers, which snapshots may need.
const spareLayers = 4

func (l *layer) canFreeze() bool { return l.file != nil && l.depth() < MaxLayers-spareLayers }

// freezeTop is FreezeTop.
func (v *Volume) freezeTop(index uint64, top *layer) Errno {
	if !top.canFreeze() {
		return ENOTSYNC
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.table.freeze(top.file, newObject(index, 1), index)
	return OK
}

// makeLocal turns a Merge into a LocalMerge.
func (op *Op) makeLocal() {
	which, blocks, _ := splitMerge(op)
	op.Kind, op.Data = LocalMerge, which.Append(make([]byte, 0, extent.BitmapBytes+which.Count()*object.SumBytes))
	for block := range slices.Chunk(blocks, disk.BlockBytes) {
		op.Data = wire.AppendU32(op.Data, object.CRCOf(block))
	}
}

// localMergeData returns the data of a LocalMerge of an extent with failing blocks.
func (e *checkedExtent) localMergeData() []byte {
	data := e.Bits.Append(nil)
	for n := e.Bits.Seek(0, true); n < extent.Blocks; n = e.Bits.Seek(n+1, true) {
		block := object.BlockOf(e.data, n)
		sum := object.CRCOf(block)
		if e.Failed.Has(n) {
			sum = cmp.Or(e.Sums[n], object.FailingSum(block))
		}
		data = wire.AppendU32(data, sum)
	}
	return data
}

// copyDown copies the blocks of a LocalMerge from up into the layer below it. During a resync it notes
// them as missing instead, so that they are fetched.
func (v *Volume) copyDown(up *layer, runs []span, sums []byte) error {
	buf := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(buf)
	low, d := up.below.id, wire.Decoder{Data: sums}
	var want [extent.Blocks]uint32
	for _, s := range runs {
		for i := range s.end - s.first {
			want[i] = d.U32()
		}
		off, end := s.first*disk.BlockBytes, s.end*disk.BlockBytes
		if v.isResyncing() {
			v.noteMissing(low, []piece{{off: off, end: end}})
			continue
		}
		v.comparison.leave(low, off, end)
		r := object.CopyRange{To: low, From: up.id, Offset: off, Sums: want[:s.end-s.first], MayBeFreed: v.resyncMarked.Load() && !v.Consistent()}
		if err := v.objects.Copy(r, *buf); err != nil {
			return err
		}
	}
	return nil
}

// isResyncing reports whether a resync is going to fetch the extents that are noted as missing.
func (v *Volume) isResyncing() bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.consistency.resyncing > 0 || !v.missing.empty()
}

// mergedPieces returns the object that a LocalMerge would write to now, and the ranges. It returns no
// ranges for other entries.
func (v *Volume) mergedPieces(e Entry) (id ObjectID, pieces []piece) {
	var op Op
	if PeekKind(e.Data) != LocalMerge || op.Decode(e.Data) != nil {
		return 0, nil
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	up := v.table.layers[op.File]
	which, _, ok := splitMerge(&op)
	if !ok || up == nil || up.below == nil {
		return 0, nil
	}
	for n := which.Seek(0, true); n < extent.Blocks; n = which.Seek(n+1, true) {
		at := op.Offset + uint64(n)*disk.BlockBytes
		pieces = extend(pieces, at, at+disk.BlockBytes)
	}
	return up.below.id, pieces
}
