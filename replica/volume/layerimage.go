package volume

import (
	"fmt"

	"trinas/replica/volume/internal/wire"
)

// layered reports whether the table has anything that a version without snapshots does not know.
func (t *table) layered() bool { return len(t.layers)+len(t.snaps) > 0 }

// appendLayers appends the image's section for snapshots and clones. Without any, it appends nothing, so that
// an older version can read the image. "extents" are encoded as for an inode:
//
//	layers 4, each, by id:
//	    id 8, below 8 (0: none), reach 8, shown 8, moved 8, extents of data, extents of zeros
//	snapshots 4, each, the oldest first:
//	    file 8, gen 4, name text, path text, created 8, size 8, mode 2, uid 4, gid 4, layer 8
//	mark 1 (a5)
func (t *table) appendLayers(b []byte, f *FrozenTable) []byte {
	if !t.layered() {
		return b
	}
	b = wire.AppendU32(b, uint32(len(t.order)))
	for _, l := range t.order {
		b = l.append(b, f)
	}
	return append(t.appendSnapshots(b), imageMark)
}

func (l *layer) append(b []byte, f *FrozenTable) []byte {
	below := ObjectID(0)
	if l.below != nil {
		below = l.below.id
	}
	for _, n := range [...]uint64{uint64(l.id), uint64(below), l.reach, l.shown, l.moved} {
		b = wire.AppendU64(b, n)
	}
	return f.appendMap(f.appendMap(b, mapKey{l.id, dataMap}, &l.ext), mapKey{l.id, zerosMap}, &l.zeros)
}

func (t *table) appendSnapshots(b []byte) []byte {
	b = wire.AppendU32(b, uint32(len(t.snaps)))
	for _, s := range t.snaps {
		b = wire.AppendU32(wire.AppendU64(b, uint64(s.file)), s.gen)
		b = wire.AppendStr16(wire.AppendStr16(b, s.name), s.path)
		b = wire.AppendU64(wire.AppendU64(b, uint64(s.created)), s.size)
		b = wire.AppendU32(wire.AppendU32(wire.AppendU16(b, s.mode), s.uid), s.gid)
		b = wire.AppendU64(b, uint64(s.of.id))
	}
	return b
}

// decodeLayers reads what appendLayers wrote, and gives files their tops.
func (d *tableDecoder) decodeLayers(t *table) {
	if d.ok() && d.Left() > 0 {
		below := make(map[*layer]ObjectID)
		for n := d.count(uint64(d.U32()), 40, "layers"); n > 0 && d.ok(); n-- {
			l := &layer{id: ObjectID(d.U64())}
			below[l] = ObjectID(d.U64())
			l.reach, l.shown, l.moved = d.U64(), d.U64(), d.U64()
			l.ext = d.decodeExtents(mapKey{l.id, dataMap})
			l.zeros = d.decodeExtents(mapKey{l.id, zerosMap})
			if n := len(t.order); l.id == 0 || n > 0 && t.order[n-1].id >= l.id {
				d.wrong("layer %d is out of order", l.id)
				return
			}
			t.addLayer(l)
			t.blocks += l.ext.Blocks
		}
		for _, l := range t.order {
			if id := below[l]; id != 0 {
				l.below = d.use(t, id)
				l.link()
			}
		}
		d.decodeSnapshots(t)
		d.mark()
	}
	for in, id := range d.tops {
		if in.top = d.use(t, id); in.top != nil {
			in.top.file = in
		}
	}
	if d.ok() {
		d.err = t.checkLayers()
	}
}

// checkLayers checks that each top belongs to one file, that no two layers share an object, and that the
// layers have no cycle.
func (t *table) checkLayers() error {
	for _, l := range t.order {
		in := t.inodes[l.id]
		switch {
		case l.file != nil && l.users > 1:
			return fmt.Errorf("layer %d is the top of file %d, and others use it", l.id, l.file.id)
		case in != nil && (in.typ != Regular || in.top == nil):
			return fmt.Errorf("layer %d is another file's object", l.id)
		case l.depth() > MaxLayers:
			return fmt.Errorf("layer %d lies over more than %d others", l.id, MaxLayers)
		case l.reach > MaxFileBytes:
			return fmt.Errorf("%d bytes show through layer %d", l.reach, l.id)
		}
	}
	return nil
}

// use returns a layer, and counts one more user of it.
func (d *tableDecoder) use(t *table, id ObjectID) *layer {
	l := t.layers[id]
	if l == nil {
		d.wrong("there is no layer %d", id)
		return nil
	}
	l.users++
	return l
}

func (d *tableDecoder) decodeSnapshots(t *table) {
	for n := d.count(uint64(d.U32()), 50, "snapshots"); n > 0 && d.ok(); n-- {
		s := &snapshot{
			file: FileID(d.U64()), gen: d.U32(), name: d.Str16(), path: d.Str16(), created: d.I64(), size: d.U64(),
			mode: d.U16(), uid: d.U32(), gid: d.U32(),
		}
		s.of = d.use(t, ObjectID(d.U64()))
		if s.size > MaxFileBytes {
			d.wrong("snapshot %q of file %d has %d bytes", s.name, s.file, s.size)
		}
		t.snaps = append(t.snaps, s)
	}
}
