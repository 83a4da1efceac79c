package volume

import "slices"

// leafExtents is the number of extents that one leaf covers: 256 MiB of an object.
const leafExtents = 256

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
// noRun or manyRuns. scattered is the set of extents with manyRuns.
type leaf struct {
	words  []uint64
	key    uint32 // extent number / leafExtents
	inUse  uint16 // the number of extents with allocated blocks
	shared bool   // a frozen table refers to words, so they must be copied before a change
}

const (
	bitmapWords    = len(bitmap{})
	leafHeadsStart = 2 * bitmapWords
	leafBytes      = 32 // the size of the struct

	noRun    = 1 << 8
	manyRuns = 2 << 8

	// maxChanged is the highest log index that a head can hold. Object IDs have the same limit.
	maxChanged = 1<<48 - 1
)

func (l *leaf) present() *bitmap   { return (*bitmap)(l.words) }
func (l *leaf) scattered() *bitmap { return (*bitmap)(l.words[bitmapWords:]) }

func (l *leaf) heads() []uint64 {
	return l.words[leafHeadsStart : len(l.words)-bitmapWords*l.scattered().count()]
}

// bitmapAt returns the position in words that the bitmap of the extent in slot has, or would have.
func (l *leaf) bitmapAt(slot uint) int {
	return len(l.words) - bitmapWords*(l.scattered().count()-l.scattered().rank(slot))
}

// runOf returns the low 16 bits of an extent's head.
func runOf(e *extent) uint16 {
	if e.blocks == 0 {
		return noRun
	}
	first := e.bits.seek(0, true)
	end := e.bits.seek(first, false)
	if end-first != uint(e.blocks) {
		return manyRuns
	}
	return uint16(first<<8 | (end - 1))
}

// setRun is the inverse of runOf for an empty extent. It ignores noRun and manyRuns.
func (e *extent) setRun(run uint16) {
	if first, last := uint(run>>8), uint(run&0xff); first <= last {
		e.bits.assign(first, last+1, true)
		e.blocks = uint16(last + 1 - first)
	}
}

// get unpacks the extent in slot.
func (l *leaf) get(slot uint) extent {
	e := extent{num: l.key*leafExtents + uint32(slot)}
	if !l.present().has(slot) {
		return e
	}
	head := l.words[leafHeadsStart+l.present().rank(slot)]
	e.exists, e.changed = true, head>>16
	if uint16(head) == manyRuns {
		e.bits = bitmap(l.words[l.bitmapAt(slot):])
		e.blocks = uint16(e.bits.count())
	} else {
		e.setRun(uint16(head))
	}
	return e
}

// put stores an extent.
func (l *leaf) put(e *extent) {
	if l.shared {
		l.words, l.shared = slices.Clone(l.words), false
	}
	slot := uint(e.num % leafExtents)
	at := leafHeadsStart + l.present().rank(slot)
	if !l.present().has(slot) {
		l.insert(at, 1)
		l.present().add(slot)
		l.words[at] = noRun
	}
	was, run := uint16(l.words[at]), runOf(e)
	l.words[at] = e.changed<<16 | uint64(run)
	switch {
	case was == noRun && run != noRun:
		l.inUse++
	case was != noRun && run == noRun:
		l.inUse--
	}
	if was != manyRuns && run != manyRuns {
		return
	}
	at = l.bitmapAt(slot)
	l.scattered().assign(slot, slot+1, run == manyRuns)
	if run != manyRuns {
		if l.words = slices.Delete(l.words, at, at+bitmapWords); len(l.words) < cap(l.words)/2 {
			l.words = slices.Clone(l.words)
		}
		return
	}
	if was != manyRuns {
		l.insert(at, bitmapWords)
	}
	copy(l.words[at:], e.bits[:])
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

// sameMemory reports whether two leaves share their words, which implies that they are equal.
func (l *leaf) sameMemory(other *leaf) bool { return &l.words[0] == &other.words[0] }

// extentsBuilder builds extents from ascending extent numbers, without spare capacity.
type extentsBuilder struct {
	x extents
	// similar has leaves that are shared instead of allocated if they are equal. It must be frozen.
	similar extents

	open    leaf // without words
	sets    [leafHeadsStart]uint64
	heads   []uint64
	bitmaps []uint64
}

// add adds an extent, whose runOf is run. It uses the extent's bits only if that is manyRuns.
func (b *extentsBuilder) add(e *extent, run uint16) {
	if key := e.num / leafExtents; key != b.open.key {
		b.closeLeaf()
		b.open.key = key
	}
	slot := uint(e.num % leafExtents)
	(*bitmap)(b.sets[:]).add(slot)
	b.heads = append(b.heads, e.changed<<16|uint64(run))
	if run == manyRuns {
		(*bitmap)(b.sets[bitmapWords:]).add(slot)
		b.bitmaps = append(b.bitmaps, e.bits[0], e.bits[1], e.bits[2], e.bits[3])
	}
	if run != noRun {
		b.open.inUse++
	}
	b.x.blocks += uint64(e.blocks)
}

func (b *extentsBuilder) closeLeaf() {
	if len(b.heads) == 0 {
		return
	}
	l := b.open
	if old := b.similar.leaf(l.key); old != nil && [leafHeadsStart]uint64(old.words) == b.sets &&
		slices.Equal(old.heads(), b.heads) && slices.Equal(old.words[leafHeadsStart+len(b.heads):], b.bitmaps) {
		l.words, l.shared = old.words, true
	} else {
		l.words = slices.Concat(b.sets[:], b.heads, b.bitmaps)
	}
	b.x.leaves = append(b.x.leaves, l)
	b.open, b.sets, b.heads, b.bitmaps = leaf{}, [leafHeadsStart]uint64{}, b.heads[:0], b.bitmaps[:0]
}

// finish returns the extents, and prepares the builder for the next ones.
func (b *extentsBuilder) finish() extents {
	b.closeLeaf()
	x := extents{blocks: b.x.blocks}
	if len(b.x.leaves) > 0 {
		x.leaves = slices.Clone(b.x.leaves)
	}
	b.x, b.similar = extents{leaves: b.x.leaves[:0]}, extents{}
	return x
}
