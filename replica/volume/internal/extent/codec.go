package extent

import "trinas/replica/volume/internal/wire"

// Append encodes the map as a checkpoint holds it:
//
//	extents 4, each: num 4, changed 8, blocks 2, and if blocks is neither 0 nor 256: bitmap 4 x 8
func (x *Map) Append(b []byte) []byte {
	b = wire.AppendU32(b, uint32(x.Count()))
	for i := range x.Leaves {
		b = x.Leaves[i].Append(b)
	}
	return b
}

// EncodedExtentBytes is the size of an extent in an image, without a bitmap.
const EncodedExtentBytes = 14

func (l *leaf) Append(b []byte) []byte {
	for slot := l.present().Seek(0, true); slot < LeafExtents; slot = l.present().Seek(slot+1, true) {
		e := l.get(slot)
		b = wire.AppendU16(wire.AppendU64(wire.AppendU32(b, e.Num), e.Changed), e.Blocks)
		if e.Blocks != 0 && e.Blocks != Blocks {
			b = e.Bits.Append(b)
		}
	}
	return b
}

// EncodedBytes returns the number of bytes that append appends.
func (l *leaf) EncodedBytes() (n int64) {
	const wholeRun = Blocks - 1
	for _, head := range l.heads() {
		if n += EncodedExtentBytes; uint16(head) != NoRun && uint16(head) != wholeRun {
			n += BitmapBytes
		}
	}
	return n
}

// LosesExtents reports whether old has an extent that now lacks. Apply never removes one, but a
// resync replaces whole maps.
func LosesExtents(old, now *Map) bool {
	if len(old.Leaves) == 0 || len(old.Leaves) == len(now.Leaves) && &old.Leaves[0] == &now.Leaves[0] {
		return false
	}
	for i := range old.Leaves {
		a := &old.Leaves[i]
		b := now.leafOf(a.Key)
		if b == nil {
			return true
		}
		for w := 0; w < bitmapWords && !a.SameMemory(b); w++ {
			if a.present()[w]&^b.present()[w] != 0 {
				return true
			}
		}
	}
	return false
}
