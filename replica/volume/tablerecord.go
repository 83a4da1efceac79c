package volume

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// savedTable is the state that a table file holds.
type savedTable struct {
	metadata  []byte // FrozenTable.metadata
	smallSums []byte // the checksums of small objects (sumssmall.go)
	maps      map[mapKey]*extents
}

// A record holds the difference between two savedTables. The first record of a file starts from an
// empty one. Numbers without a size are uvarints:
//
//	metadata:   its new length, the patch's length, the patch (patch.go)
//	smallSums:  the same
//	block maps, each:
//	    action 1 (1: update or create, 2: delete), kind 1, object 8
//	    update: extents, each:
//	                1 + the distance from the previous extent's end, changed, run 2 (leaf.go),
//	                and if that is manyRuns: bitmap 4 x 8
//	            0
//	0 (1 byte)
const (
	endOfMaps = 0
	updateMap = 1
	deleteMap = 2
)

// writeChanges writes the record that leads from old to now.
func writeChanges(w *recordWriter, old, now *savedTable) {
	writePatch(w, old.metadata, now.metadata)
	writePatch(w, old.smallSums, now.smallSums)
	for _, key := range sortedMapKeys(old.maps) {
		if now.maps[key] == nil {
			w.b = key.append(w.b, deleteMap)
		}
	}
	for _, key := range sortedMapKeys(now.maps) {
		if !writeMapChanges(w, key, old.maps[key], now.maps[key]) {
			return
		}
	}
	w.b = append(w.b, endOfMaps)
}

func writePatch(w *recordWriter, old, now []byte) {
	patch := makePatch(old, now)
	w.b = append(binary.AppendUvarint(binary.AppendUvarint(w.b, uint64(len(now))), uint64(len(patch))), patch...)
	w.spill()
}

// writeMapChanges writes nothing if the map is unchanged. It returns false after an error.
func writeMapChanges(w *recordWriter, key mapKey, old, now *extents) bool {
	if old != nil && losesExtents(old, now) {
		w.b, old = key.append(w.b, deleteMap), nil
	}
	begun, next := false, uint32(0)
	if old == nil {
		w.b, begun, old = key.append(w.b, updateMap), true, &extents{}
	}
	for _, e := range differences(old, now) {
		if !begun {
			w.b, begun = key.append(w.b, updateMap), true
		}
		run := runOf(&e)
		w.b = wire.AppendU16(binary.AppendUvarint(binary.AppendUvarint(w.b, uint64(1+e.num-next)), e.changed), run)
		if run == manyRuns {
			w.b = e.bits.append(w.b)
		}
		if next = e.num + 1; !w.spill() {
			return false
		}
	}
	if begun {
		w.b = append(w.b, 0)
	}
	return true
}

// losesExtents reports whether old has an extent that now lacks. Apply never removes one, but a
// resync replaces whole maps.
func losesExtents(old, now *extents) bool {
	if len(old.leaves) == 0 || len(old.leaves) == len(now.leaves) && &old.leaves[0] == &now.leaves[0] {
		return false
	}
	for i := range old.leaves {
		a := &old.leaves[i]
		b := now.leaf(a.key)
		if b == nil {
			return true
		}
		for w := 0; w < bitmapWords && !a.sameMemory(b); w++ {
			if a.present()[w]&^b.present()[w] != 0 {
				return true
			}
		}
	}
	return false
}

func (k mapKey) append(b []byte, action byte) []byte {
	return wire.AppendU64(append(b, action, byte(k.kind)), uint64(k.id))
}

func sortedMapKeys(m map[mapKey]*extents) []mapKey {
	return slices.SortedFunc(maps.Keys(m), func(a, b mapKey) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.kind, b.kind)) })
}

// loadTableFile reads all records of a table file. It also returns the length of the first one, and
// their number.
func loadTableFile(fsys disk.FS, t tableFile) (s *savedTable, baseBytes int64, records int, err error) {
	r, err := openTableFile(fsys, t)
	if err != nil {
		return nil, 0, 0, err
	}
	defer r.file.Close()
	s = &savedTable{maps: map[mapKey]*extents{}}
	d := &tableDecoder{}
	var spare savedTable // memory for the next version of the byte strings
	for ; r.off < t.length; records++ {
		d.readFrom(r, t.length-r.off)
		s.metadata, spare.metadata = d.decodePatch(spare.metadata[:0], s.metadata, t.length), s.metadata
		s.smallSums, spare.smallSums = d.decodePatch(spare.smallSums[:0], s.smallSums, t.length), s.smallSums
		d.decodeMapChanges(s.maps)
		if d.ok() && d.Left() > 0 {
			d.wrong("a record has bytes left over")
		}
		if d.readErr != nil {
			return nil, 0, 0, d.readErr
		} else if d.err != nil {
			return nil, 0, 0, r.damage(d.err.Error())
		}
		baseBytes = cmp.Or(baseBytes, r.off)
	}
	_ = r.file.DropCached() // only a hint
	return s, baseBytes, records, nil
}

// patchGrowthLimit bounds the result of patches, as a multiple of the size of their file. It keeps
// a malformed file from exhausting the memory. A real string comes nowhere near it, because every
// file, name and reply in it has bytes that were once stored as a literal.
const patchGrowthLimit = 1024

func (d *tableDecoder) decodePatch(out, old []byte, fileBytes int64) []byte {
	if !d.ok() {
		return nil
	}
	length := d.Uvarint()
	patch := d.longBytes(d.count(d.Uvarint(), 1, "bytes of a patch"))
	if !d.ok() {
		return nil
	}
	out, err := applyPatch(out, old, patch, min(length, uint64(fileBytes)*patchGrowthLimit))
	if err != nil || uint64(len(out)) != length {
		d.err = cmp.Or(err, errBadPatch)
	}
	return out
}

func (d *tableDecoder) decodeMapChanges(maps map[mapKey]*extents) {
	for d.ok() {
		action := d.U8()
		if action == endOfMaps {
			return
		}
		key := mapKey{kind: mapKind(d.U8()), id: ObjectID(d.U64())}
		switch x := maps[key]; {
		case key.kind > missingMap || action > deleteMap:
			d.wrong("object %d has a change %d of kind %d", key.id, action, key.kind)
		case action == deleteMap:
			delete(maps, key)
		case x == nil:
			d.decodeChangedExtents(key.id, nil)
			maps[key] = new(d.builder.finish())
		default:
			d.decodeChangedExtents(key.id, x)
		}
	}
}

// decodeChangedExtents stores extents in x, or in the builder if x is nil. A start spends most of its
// time here.
func (d *tableDecoder) decodeChangedExtents(id ObjectID, x *extents) {
	var e extent
	for next := uint64(0); d.ok(); next = uint64(e.num) + 1 {
		distance := d.Uvarint()
		if distance == 0 {
			return
		}
		e.num, e.changed = uint32(next+distance-1), d.Uvarint()
		run := d.U16()
		first, last := run>>8, run&0xff
		valid := distance <= maxExtents-next && e.changed <= maxChanged
		switch {
		case first <= last:
			e.blocks = last + 1 - first
		case run == manyRuns:
			e.bits = readBitmap(&d.Decoder)
			e.blocks = uint16(e.bits.count())
			valid = valid && e.blocks > 0 && e.blocks < extentBlocks
		default:
			e.blocks, valid = 0, valid && run == noRun
		}
		switch {
		case !valid:
			d.wrong("object %d has an invalid extent after extent %d", id, next)
		case x == nil:
			d.builder.add(&e, run)
		default:
			if run != manyRuns {
				e.bits = bitmap{}
				e.setRun(run)
			}
			x.put(&e, x.find(e.num).blocks)
		}
	}
}
