// Package extent maps the allocated blocks of an object, and records when each MiB last changed.
//
// It must never do I/O, and must never change a map that has been frozen. Floor 1.
package extent

import (
	"encoding/binary"
	"math/bits"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// Bytes is the unit in which a file remembers when it last changed.
const Bytes = 1 << 20

const (
	// Blocks is the number of blocks in an extent.
	Blocks = Bytes / disk.BlockBytes
	// MaxObjectBytes is the size of the largest file on ext4.
	MaxObjectBytes = 16<<40 - 4096
	// MaxCount is the number of extents in an object of that size.
	MaxCount = (MaxObjectBytes + Bytes - 1) / Bytes
	// BitmapBytes is the size of an encoded bitmap.
	BitmapBytes = Blocks / 8
)

// Bitmap is a set of the numbers 0 to 255: the blocks of an extent, or the extents of a leaf.
type Bitmap [Blocks / 64]uint64

// Has reports whether n is a member.
func (b *Bitmap) Has(n uint) bool { return b[n/64]&(1<<(n%64)) != 0 }

// Add adds n.
func (b *Bitmap) Add(n uint) { b[n/64] |= 1 << (n % 64) }

// Count returns the number of members.
func (b *Bitmap) Count() int {
	return bits.OnesCount64(b[0]) + bits.OnesCount64(b[1]) + bits.OnesCount64(b[2]) + bits.OnesCount64(b[3])
}

// Intersect returns the members of both sets.
func (b Bitmap) Intersect(other Bitmap) Bitmap {
	for i := range b {
		b[i] &= other[i]
	}
	return b
}

// rank returns the number of members below n.
func (b *Bitmap) rank(n uint) int {
	rank := bits.OnesCount64(b[n/64] & (1<<(n%64) - 1))
	for _, word := range b[:n/64] {
		rank += bits.OnesCount64(word)
	}
	return rank
}

// Seek returns the first number from n on that is a member, or that is not one if member is false.
// It returns 256 if there is none.
func (b *Bitmap) Seek(n uint, member bool) uint {
	for ; n < Blocks; n = (n/64 + 1) * 64 {
		word := b[n/64]
		if !member {
			word = ^word
		}
		if word >>= n % 64; word != 0 {
			return n + uint(bits.TrailingZeros64(word))
		}
	}
	return Blocks
}

// Assign adds or removes the numbers [from, to).
func (b *Bitmap) Assign(from, to uint, member bool) {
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

// Runs calls do for each run of blocks that are all members, or all not. It passes the run's offset
// in the extent and its length, in bytes.
func (b *Bitmap) Runs(do func(from, n uint64, member bool) error) error {
	for from := uint(0); from < Blocks; {
		member := b.Has(from)
		to := b.Seek(from, !member)
		if err := do(uint64(from)*disk.BlockBytes, uint64(to-from)*disk.BlockBytes, member); err != nil {
			return err
		}
		from = to
	}
	return nil
}

// Append appends the set as four little-endian words, the lowest numbers first.
func (b *Bitmap) Append(to []byte) []byte {
	for _, word := range b {
		to = wire.AppendU64(to, word)
	}
	return to
}

// ReadBitmap decodes what bitmap.append has appended.
func ReadBitmap(d *wire.Decoder) (b Bitmap) {
	if p := d.Bytes(BitmapBytes); p != nil {
		word := binary.LittleEndian.Uint64
		b = Bitmap{word(p), word(p[8:]), word(p[16:]), word(p[24:])}
	}
	return b
}

// Extent describes one MiB of an object. It is an unpacked copy of what a leaf stores, so changing
// it has no effect until it is passed to extents.put.
type Extent struct {
	Num     uint32
	Blocks  uint16 // the number of members of bits
	Exists  bool   // false if nothing was ever written there
	Changed uint64 // log index of the last change
	Bits    Bitmap // the allocated blocks
}

// Offset returns the extent's position in its object, in bytes.
func (e *Extent) Offset() uint64 { return uint64(e.Num) * Bytes }

// Bytes returns the size of the allocated blocks.
func (e *Extent) Bytes() uint64 { return uint64(e.Blocks) * disk.BlockBytes }

// Run reports whether a block is allocated, and where the run of blocks in the same state stops,
// at most at end.
func (e *Extent) Run(block, end uint) (stop uint, allocated bool) {
	allocated = e.Bits.Has(block)
	return min(end, e.Bits.Seek(block, !allocated)), allocated
}

// assign allocates or frees the blocks [from, to) of the extent.
func (e *Extent) assign(from, to uint, allocate bool) {
	e.Bits.Assign(from, to, allocate)
	e.Blocks = uint16(e.Bits.Count())
}

// BlocksOf returns the number of blocks that size bytes take, and so the first block that starts
// at byte size or later.
func BlocksOf(size uint64) uint64 { return (size + disk.BlockBytes - 1) / disk.BlockBytes }

// Run is a range of a file's bytes.
type Run struct{ Offset, End uint64 }

// AppendRun appends a run, or extends the last one if they touch.
func AppendRun(runs []Run, r Run) []Run {
	if n := len(runs); n > 0 && runs[n-1].End == r.Offset {
		runs[n-1].End = r.End
		return runs
	}
	return append(runs, r)
}

// End returns the position in the object after the extent's last allocated block, in bytes.
func (e *Extent) End() uint64 {
	blocks := uint(Blocks)
	for blocks > 0 && !e.Bits.Has(blocks-1) {
		blocks--
	}
	return e.Offset() + uint64(blocks)*disk.BlockBytes
}
