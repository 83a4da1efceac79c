package volume

import (
	"encoding/binary"
	"math/bits"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// ExtentBytes is the unit in which a file remembers when it last changed.
const ExtentBytes = 1 << 20

const (
	extentBlocks = ExtentBytes / disk.BlockBytes
	maxExtents   = (MaxFileBytes + ExtentBytes - 1) / ExtentBytes
)

// bitmap is a set of the numbers 0 to 255: the blocks of an extent, or the extents of a leaf.
type bitmap [extentBlocks / 64]uint64

func (b *bitmap) has(n uint) bool { return b[n/64]&(1<<(n%64)) != 0 }

func (b *bitmap) add(n uint) { b[n/64] |= 1 << (n % 64) }

func (b *bitmap) count() int {
	return bits.OnesCount64(b[0]) + bits.OnesCount64(b[1]) + bits.OnesCount64(b[2]) + bits.OnesCount64(b[3])
}

func (b bitmap) intersect(other bitmap) bitmap {
	for i := range b {
		b[i] &= other[i]
	}
	return b
}

// rank returns the number of members below n.
func (b *bitmap) rank(n uint) int {
	rank := bits.OnesCount64(b[n/64] & (1<<(n%64) - 1))
	for _, word := range b[:n/64] {
		rank += bits.OnesCount64(word)
	}
	return rank
}

// seek returns the first number from n on that is a member, or that is not one if member is false.
// It returns 256 if there is none.
func (b *bitmap) seek(n uint, member bool) uint {
	for ; n < extentBlocks; n = (n/64 + 1) * 64 {
		word := b[n/64]
		if !member {
			word = ^word
		}
		if word >>= n % 64; word != 0 {
			return n + uint(bits.TrailingZeros64(word))
		}
	}
	return extentBlocks
}

// assign adds or removes the numbers [from, to).
func (b *bitmap) assign(from, to uint, member bool) {
	for w := from / 64; w*64 < to; w++ {
		lo, hi := max(from, w*64), min(to, (w+1)*64)
		mask := (^uint64(0) >> (64 - (hi - lo))) << (lo % 64)
		if member {
			b[w] |= mask
		} else {
			b[w] &^= mask
		}
	}
}

// runs calls do for each run of blocks that are all members, or all not. It passes the run's offset
// in the extent and its length, in bytes.
func (b *bitmap) runs(do func(from, n uint64, member bool) error) error {
	for from := uint(0); from < extentBlocks; {
		member := b.has(from)
		to := b.seek(from, !member)
		if err := do(uint64(from)*disk.BlockBytes, uint64(to-from)*disk.BlockBytes, member); err != nil {
			return err
		}
		from = to
	}
	return nil
}

func (b *bitmap) append(to []byte) []byte {
	for _, word := range b {
		to = wire.AppendU64(to, word)
	}
	return to
}

// readBitmap decodes what bitmap.append has appended.
func readBitmap(d *wire.Decoder) (b bitmap) {
	if p := d.Bytes(bitmapBytes); p != nil {
		word := binary.LittleEndian.Uint64
		b = bitmap{word(p), word(p[8:]), word(p[16:]), word(p[24:])}
	}
	return b
}

// extent describes one MiB of an object. It is an unpacked copy of what a leaf stores, so changing
// it has no effect until it is passed to extents.put.
type extent struct {
	num     uint32
	blocks  uint16 // the number of members of bits
	exists  bool   // false if nothing was ever written there
	changed uint64 // log index of the last change
	bits    bitmap // the allocated blocks
}

// offset returns the extent's position in its object, in bytes.
func (e *extent) offset() uint64 { return uint64(e.num) * ExtentBytes }

// bytes returns the size of the allocated blocks.
func (e *extent) bytes() uint64 { return uint64(e.blocks) * disk.BlockBytes }

// run reports whether a block is allocated, and where the run of blocks in the same state stops,
// at most at end.
func (e *extent) run(block, end uint) (stop uint, allocated bool) {
	allocated = e.bits.has(block)
	return min(end, e.bits.seek(block, !allocated)), allocated
}

// assign allocates or frees the blocks [from, to) of the extent.
func (e *extent) assign(from, to uint, allocate bool) {
	e.bits.assign(from, to, allocate)
	e.blocks = uint16(e.bits.count())
}

// blocksOf gives the number of blocks that size bytes take, and so the first block that starts
// at byte size or later.
func blocksOf(size uint64) uint64 { return (size + disk.BlockBytes - 1) / disk.BlockBytes }
