package extent

import "slices"

// LeafExtents is the number of extents that one leaf covers: 256 MiB of an object.
const LeafExtents = 256

// leaf stores the extents of one 256 MiB region of an object. A large table has millions of leaves,
// so a leaf is a single allocation without pointers, which the garbage collector need not scan:
//
//	 0         4           8                  8+n
//	+---------+-----------+------------------+-------------------------------------+
//	| present | scattered | n heads, 1 word  | a bitmap of 4 words for each extent |
//	+---------+-----------+------------------+ that is scattered                   |
//
// present is the set of extents that were ever written. Each has a head, in order:
//
//	 63                16 15       8 7        0
//	+--------------------+----------+----------+
//	|      changed       |  first   |   last   |
//	+--------------------+----------+----------+
//
// If the allocated blocks are a single run, first and last are its bounds. Otherwise they are
// NoRun or ManyRuns. scattered is the set of extents with ManyRuns.
type leaf struct {
	words  []uint64
	Key    uint32 // extent number / LeafExtents
	inUse  uint16 // the number of extents with allocated blocks
	shared bool   // a frozen table refers to words, so they must be copied before a change
}

const (
	bitmapWords    = len(Bitmap{})
	leafHeadsStart = 2 * bitmapWords
	leafBytes      = 32 // the size of the struct

	NoRun    = 1 << 8
	ManyRuns = 2 << 8

	// MaxChanged is the highest log index that a head can hold. Object IDs have the same limit.
	MaxChanged = 1<<48 - 1
)

func (l *leaf) present() *Bitmap   { return (*Bitmap)(l.words) }
func (l *leaf) scattered() *Bitmap { return (*Bitmap)(l.words[bitmapWords:]) }

func (l *leaf) heads() []uint64 {
	return l.words[leafHeadsStart : len(l.words)-bitmapWords*l.scattered().Count()]
}

// bitmapAt returns the position in words that the bitmap of the extent in slot has, or would have.
func (l *leaf) bitmapAt(slot uint) int {
	return len(l.words) - bitmapWords*(l.scattered().Count()-l.scattered().rank(slot))
}

// RunOf returns the low 16 bits of an extent's head.
func RunOf(e *Extent) uint16 {
	if e.Blocks == 0 {
		return NoRun
	}
	first := e.Bits.Seek(0, true)
	end := e.Bits.Seek(first, false)
	if end-first != uint(e.Blocks) {
		return ManyRuns
	}
	return uint16(first<<8 | (end - 1))
}

// SetRun is the inverse of RunOf for an empty extent. It ignores NoRun and ManyRuns.
func (e *Extent) SetRun(run uint16) {
	if first, last := uint(run>>8), uint(run&0xff); first <= last {
		e.Bits.Assign(first, last+1, true)
		e.Blocks = uint16(last + 1 - first)
	}
}

// get unpacks the extent in slot.
func (l *leaf) get(slot uint) Extent {
	e := Extent{Num: l.Key*LeafExtents + uint32(slot)}
	if !l.present().Has(slot) {
		return e
	}
	head := l.words[leafHeadsStart+l.present().rank(slot)]
	e.Exists, e.Changed = true, head>>16
	if uint16(head) == ManyRuns {
		e.Bits = Bitmap(l.words[l.bitmapAt(slot):])
		e.Blocks = uint16(e.Bits.Count())
	} else {
		e.SetRun(uint16(head))
	}
	return e
}

// put stores an extent.
func (l *leaf) put(e *Extent) {
	if l.shared {
		l.words, l.shared = slices.Clone(l.words), false
	}
	slot := uint(e.Num % LeafExtents)
	at := leafHeadsStart + l.present().rank(slot)
	if !l.present().Has(slot) {
		l.insert(at, 1)
		l.present().Add(slot)
		l.words[at] = NoRun
	}
	was, run := uint16(l.words[at]), RunOf(e)
	l.words[at] = e.Changed<<16 | uint64(run)
	switch {
	case was == NoRun && run != NoRun:
		l.inUse++
	case was != NoRun && run == NoRun:
		l.inUse--
	}
	if was != ManyRuns && run != ManyRuns {
		return
	}
	at = l.bitmapAt(slot)
	l.scattered().Assign(slot, slot+1, run == ManyRuns)
	if run != ManyRuns {
		if l.words = slices.Delete(l.words, at, at+bitmapWords); len(l.words) < cap(l.words)/2 {
			l.words = slices.Clone(l.words)
		}
		return
	}
	if was != ManyRuns {
		l.insert(at, bitmapWords)
	}
	copy(l.words[at:], e.Bits[:])
}

// insert opens a gap of n words. It grows the allocation by a 16th, where append would double it:
// the leaves of a snapshot keep their spare capacity permanently.
func (l *leaf) insert(at, n int) {
	size := len(l.words) + n
	if size > cap(l.words) {
		l.words = append(slices.Grow([]uint64(nil), size+size/16), l.words...)
	}
	l.words = l.words[:size]
	copy(l.words[at+n:], l.words[at:])
}

// SameMemory reports whether two leaves share their words, which implies that they are equal.
func (l *leaf) SameMemory(other *leaf) bool { return &l.words[0] == &other.words[0] }

// Builder builds extents from ascending extent numbers, without spare capacity.
type Builder struct {
	x Map
	// Similar has leaves that are shared instead of allocated if they are equal. It must be frozen.
	Similar Map

	open    leaf // without words
	sets    [leafHeadsStart]uint64
	heads   []uint64
	bitmaps []uint64
}

// Add adds an extent, whose RunOf is run. It uses the extent's bits only if that is ManyRuns.
func (b *Builder) Add(e *Extent, run uint16) {
	if key := e.Num / LeafExtents; key != b.open.Key {
		b.closeLeaf()
		b.open.Key = key
	}
	slot := uint(e.Num % LeafExtents)
	(*Bitmap)(b.sets[:]).Add(slot)
	b.heads = append(b.heads, e.Changed<<16|uint64(run))
	if run == ManyRuns {
		(*Bitmap)(b.sets[bitmapWords:]).Add(slot)
		b.bitmaps = append(b.bitmaps, e.Bits[0], e.Bits[1], e.Bits[2], e.Bits[3])
	}
	if run != NoRun {
		b.open.inUse++
	}
	b.x.Blocks += uint64(e.Blocks)
}

func (b *Builder) closeLeaf() {
	if len(b.heads) == 0 {
		return
	}
	l := b.open
	if old := b.Similar.leafOf(l.Key); old != nil && [leafHeadsStart]uint64(old.words) == b.sets &&
		slices.Equal(old.heads(), b.heads) && slices.Equal(old.words[leafHeadsStart+len(b.heads):], b.bitmaps) {
		l.words, l.shared = old.words, true
	} else {
		l.words = slices.Concat(b.sets[:], b.heads, b.bitmaps)
	}
	b.x.Leaves = append(b.x.Leaves, l)
	b.open, b.sets, b.heads, b.bitmaps = leaf{}, [leafHeadsStart]uint64{}, b.heads[:0], b.bitmaps[:0]
}

// Finish returns the extents, and prepares the builder for the next ones.
func (b *Builder) Finish() Map {
	b.closeLeaf()
	x := Map{Blocks: b.x.Blocks}
	if len(b.x.Leaves) > 0 {
		x.Leaves = slices.Clone(b.x.Leaves)
	}
	b.x, b.Similar = Map{Leaves: b.x.Leaves[:0]}, Map{}
	return x
}
