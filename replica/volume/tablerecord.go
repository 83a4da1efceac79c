package volume

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// savedTable is the state that a table file holds.
type savedTable struct {
	metadata  []byte // FrozenTable.metadata
	smallSums []byte // the checksums of small objects (object/sumssmall.go)
	maps      map[mapKey]*extent.Map
}

// A record holds the difference between two savedTables. The first record of a file starts from an
// empty one. Numbers without a size are uvarints:
//
//	metadata:   its new length, the patch's length, the patch (patch.go)
//	smallSums:  the same
//	block maps, each:
//	    action 1 (1: update or create, 2: delete), kind 1, object 8
//	    update: extents, each:
//	                1 + the distance from the previous extent's end, changed, run 2 (extent/leaf.go),
//	                and if that is ManyRuns: bitmap 4 x 8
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

// writePatch writes a frame at a time. The patch of a first record holds all metadata, and the writer
// would otherwise copy that twice more.
func writePatch(w *recordWriter, old, now []byte) {
	patch := makePatch(old, now)
	w.b = binary.AppendUvarint(binary.AppendUvarint(w.b, uint64(len(now))), uint64(len(patch)))
	for part := range slices.Chunk(patch, frameBytes) {
		if w.b = append(w.b, part...); !w.spill() {
			return
		}
	}
}

// writeMapChanges writes nothing if the map is unchanged. It returns false after an error.
func writeMapChanges(w *recordWriter, key mapKey, old, now *extent.Map) bool {
	if old != nil && extent.LosesExtents(old, now) {
		w.b, old = key.append(w.b, deleteMap), nil
	}
	begun, next := false, uint32(0)
	if old == nil {
		w.b, begun, old = key.append(w.b, updateMap), true, &extent.Map{}
	}
	for _, e := range extent.Differences(old, now) {
		if !begun {
			w.b, begun = key.append(w.b, updateMap), true
		}
		run := extent.RunOf(&e)
		w.b = wire.AppendU16(binary.AppendUvarint(binary.AppendUvarint(w.b, uint64(1+e.Num-next)), e.Changed), run)
		if run == extent.ManyRuns {
			w.b = e.Bits.Append(w.b)
		}
		if next = e.Num + 1; !w.spill() {
			return false
		}
	}
	if begun {
		w.b = append(w.b, 0)
	}
	return true
}

func (k mapKey) append(b []byte, action byte) []byte {
	return wire.AppendU64(append(b, action, byte(k.kind)), uint64(k.id))
}

func sortedMapKeys(m map[mapKey]*extent.Map) []mapKey {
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
	s = &savedTable{maps: map[mapKey]*extent.Map{}}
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

func (d *tableDecoder) decodeMapChanges(maps map[mapKey]*extent.Map) {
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
			maps[key] = new(d.builder.Finish())
		default:
			d.decodeChangedExtents(key.id, x)
		}
	}
}

// decodeChangedExtents stores extents in x, or in the builder if x is nil. A start spends most of its
// time here.
func (d *tableDecoder) decodeChangedExtents(id ObjectID, x *extent.Map) {
	var e extent.Extent
	for next := uint64(0); d.ok(); next = uint64(e.Num) + 1 {
		distance := d.Uvarint()
		if distance == 0 {
			return
		}
		e.Num, e.Changed = uint32(next+distance-1), d.Uvarint()
		run := d.U16()
		first, last := run>>8, run&0xff
		valid := distance <= extent.MaxCount-next && e.Changed <= extent.MaxChanged
		switch {
		case first <= last:
			e.Blocks = last + 1 - first
		case run == extent.ManyRuns:
			e.Bits = extent.ReadBitmap(&d.Decoder)
			e.Blocks = uint16(e.Bits.Count())
			valid = valid && e.Blocks > 0 && e.Blocks < extent.Blocks
		default:
			e.Blocks, valid = 0, valid && run == extent.NoRun
		}
		switch {
		case !valid:
			d.wrong("object %d has an invalid extent after extent %d", id, next)
		case x == nil:
			d.builder.Add(&e, run)
		default:
			if run != extent.ManyRuns {
				e.Bits = extent.Bitmap{}
				e.SetRun(run)
			}
			x.Put(&e, x.Find(e.Num).Blocks)
		}
	}
}
