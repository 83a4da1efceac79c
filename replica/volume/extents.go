package volume

import (
	"iter"
	"slices"
	"sort"

	"trinas/replica/disk"
)

// extents is the block map of an object: the extents that were ever written. A block that is not
// allocated reads as zeros. Memory is used only for regions that were written.
//
// Invariant: an object reaches past the first byte of every allocated block, and has nothing
// but zeros in blocks that are not allocated (see DESIGN.md for the exceptions).
type extents struct {
	leaves []leaf // sorted by key
	blocks uint64 // allocated, in all extents
	shared bool   // a frozen copy refers to leaves, so they must be copied before a change
}

// freeze returns a copy that never changes. It takes constant time, because later changes of x copy
// the leaves that they touch. The caller must keep out changes, but not reads.
func (x *extents) freeze() extents {
	x.shared = true
	return *x
}

// empty reports that nothing was ever written, so that there is no object.
func (x *extents) empty() bool { return len(x.leaves) == 0 }

// leafAt returns the position of the first leaf with at least key. A file without holes has its
// leaf at the position that equals the key.
func (x *extents) leafAt(key uint32) int {
	if n := int(key); n < len(x.leaves) && x.leaves[n].key == key {
		return n
	}
	return sort.Search(len(x.leaves), func(i int) bool { return x.leaves[i].key >= key })
}

// leaf returns the leaf with key, or nil.
func (x *extents) leaf(key uint32) *leaf {
	if i := x.leafAt(key); i < len(x.leaves) && x.leaves[i].key == key {
		return &x.leaves[i]
	}
	return nil
}

// find returns an extent. If nothing was ever written there, it is empty and does not exist.
func (x *extents) find(num uint32) extent {
	if l := x.leaf(num / leafExtents); l != nil {
		return l.get(uint(num % leafExtents))
	}
	return extent{num: num}
}

// put stores an extent, which had blocksBefore allocated blocks.
func (x *extents) put(e *extent, blocksBefore uint16) {
	if x.shared {
		x.leaves, x.shared = slices.Clone(x.leaves), false
		for i := range x.leaves {
			x.leaves[i].shared = true
		}
	}
	key := e.num / leafExtents
	i := x.leafAt(key)
	if i == len(x.leaves) || x.leaves[i].key != key {
		x.leaves = slices.Insert(x.leaves, i, leaf{key: key, words: make([]uint64, leafHeadsStart, leafHeadsStart+1)})
	}
	x.leaves[i].put(e)
	x.blocks += uint64(e.blocks) - uint64(blocksBefore)
}

// from iterates over the extents from num on that were ever written. The loop's body may change
// them.
func (x *extents) from(num uint32) iter.Seq[extent] {
	return func(yield func(extent) bool) { x.walk(num, maxExtents, false, yield) }
}

// inUse iterates over the extents in [num, end) that have allocated blocks.
func (x *extents) inUse(num, end uint32) iter.Seq[extent] {
	return func(yield func(extent) bool) { x.walk(num, end, true, yield) }
}

func (x *extents) walk(num, end uint32, inUse bool, yield func(extent) bool) {
	for i := x.leafAt(num / leafExtents); i < len(x.leaves) && x.leaves[i].key*leafExtents < end; i++ {
		start := x.leaves[i].key * leafExtents
		for slot := uint(max(num, start) - start); !inUse || x.leaves[i].inUse > 0; slot++ {
			if slot = x.leaves[i].present().seek(slot, true); slot == leafExtents || start+uint32(slot) >= end {
				break
			}
			if e := x.leaves[i].get(slot); (!inUse || e.blocks > 0) && !yield(e) {
				return
			}
		}
	}
}

// differences iterates over the extents that are not the same in before and after, and yields both
// versions. It skips the leaves that the two still share, so it is quick for a frozen copy and its
// original.
func differences(before, after *extents) iter.Seq2[extent, extent] {
	return func(yield func(extent, extent) bool) {
		old, now := before.leaves, after.leaves
		if len(old) > 0 && len(old) == len(now) && &old[0] == &now[0] {
			return
		}
		none := make([]uint64, leafHeadsStart)
		for len(old)+len(now) > 0 {
			var a, b leaf
			switch {
			case len(now) == 0 || len(old) > 0 && old[0].key < now[0].key:
				a, b, old = old[0], leaf{key: old[0].key, words: none}, old[1:]
			case len(old) == 0 || now[0].key < old[0].key:
				a, b, now = leaf{key: now[0].key, words: none}, now[0], now[1:]
			default:
				a, b, old, now = old[0], now[0], old[1:], now[1:]
			}
			if !a.sameMemory(&b) && !a.differences(&b, yield) {
				return
			}
		}
	}
}

func (l *leaf) differences(after *leaf, yield func(extent, extent) bool) bool {
	if *l.present() == *after.present() && l.scattered().count()+after.scattered().count() == 0 {
		// The heads are all there is, and they are in the same positions. That is the usual case
		// for a fully written image, and avoids unpacking 256 extents to find one.
		old, now := l.heads(), after.heads()
		for i, slot := 0, l.present().seek(0, true); i < len(old); i, slot = i+1, l.present().seek(slot+1, true) {
			if old[i] != now[i] && !yield(l.get(slot), after.get(slot)) {
				return false
			}
		}
		return true
	}
	either := *l.present()
	for i, word := range after.present() {
		either[i] |= word
	}
	for slot := either.seek(0, true); slot < leafExtents; slot = either.seek(slot+1, true) {
		if a, b := l.get(slot), after.get(slot); a != b && !yield(a, b) {
			return false
		}
	}
	return true
}

// allocated reports whether the block is allocated.
func (x *extents) allocated(block uint64) bool {
	e := x.find(uint32(block / extentBlocks))
	return e.bits.has(uint(block % extentBlocks))
}

// anyAllocated reports whether a block that starts in [from, to) bytes is allocated.
func (x *extents) anyAllocated(from, to uint64) bool {
	first, end := x.nextBefore(blocksOf(from), blocksOf(to))
	return first < end
}

// next returns the first run of allocated blocks at or after block from, as far as it reaches within
// one extent. first equals end if there is none.
func (x *extents) next(from uint64) (first, end uint64) {
	return x.nextBefore(from, maxExtents*extentBlocks)
}

// nextBefore is like next, but considers only runs that begin before block limit.
func (x *extents) nextBefore(from, limit uint64) (first, end uint64) {
	if limit = min(limit, maxExtents*extentBlocks); from >= limit {
		return 0, 0
	}
	for e := range x.inUse(uint32(from/extentBlocks), uint32((limit-1)/extentBlocks+1)) {
		start := uint64(e.num) * extentBlocks
		if b := e.bits.seek(uint(max(from, start)-start), true); b < extentBlocks && start+uint64(b) < limit {
			return start + uint64(b), start + uint64(e.bits.seek(b, false))
		}
	}
	return 0, 0
}

// holes appends the parts of bytes [off, end) whose blocks are not allocated.
func (x *extents) holes(to []Run, off, end uint64) []Run {
	for off < end {
		e := x.find(uint32(off / ExtentBytes))
		start := e.offset()
		block, allocated := e.run(uint((off-start)/disk.BlockBytes), extentBlocks)
		stop := min(end, start+uint64(block)*disk.BlockBytes)
		if !allocated {
			to = appendRun(to, Run{off, stop})
		}
		off = stop
	}
	return to
}

// first returns the number of the first extent from num on that was ever written, or maxExtents.
func (x *extents) first(num uint32) uint32 {
	for i := x.leafAt(num / leafExtents); i < len(x.leaves); i++ {
		start := x.leaves[i].key * leafExtents
		if slot := x.leaves[i].present().seek(uint(max(num, start)-start), true); slot < leafExtents {
			return start + uint32(slot)
		}
	}
	return maxExtents
}

// firstInUse returns the number of the first extent from num on that has blocks, or maxExtents.
func (x *extents) firstInUse(num uint32) uint32 {
	for e := range x.inUse(num, maxExtents) {
		return e.num
	}
	return maxExtents
}

// set allocates or frees the blocks [first, end) and marks their extents as changed at index.
func (x *extents) set(first, end uint64, allocate bool, index uint64) {
	for first < end {
		num := first / extentBlocks
		stop := min(end, (num+1)*extentBlocks)
		e := x.find(uint32(num))
		was := e.blocks
		e.changed = index
		e.assign(uint(first%extentBlocks), uint(stop-num*extentBlocks), allocate)
		x.put(&e, was)
		first = stop
	}
}

// free frees the blocks [first, end), which no file or snapshot shows. Their extents do not count
// as changed.
func (x *extents) free(first, end uint64) {
	for first < end {
		num := first / extentBlocks
		stop := min(end, (num+1)*extentBlocks)
		e := x.find(uint32(num))
		was := e.blocks
		if e.assign(uint(first%extentBlocks), uint(stop-num*extentBlocks), false); e.blocks != was {
			x.put(&e, was)
		}
		first = stop
	}
}

// cut frees everything from byte size on. Extents that held a block there are marked as changed,
// and so is the one that contains size.
func (x *extents) cut(size, index uint64) {
	first := blocksOf(size)
	for e := range x.inUse(uint32(size/ExtentBytes), maxExtents) {
		start, was := uint64(e.num)*extentBlocks, e.blocks
		e.changed = index
		e.assign(uint(max(start, first)-start), extentBlocks, false)
		x.put(&e, was)
	}
}

// noteFreed marks the extents that have holes as changed at index or later, because a replica that
// was away may still have data in those holes.
func (x *extents) noteFreed(index uint64) {
	for e := range x.from(0) {
		if e.blocks < extentBlocks && e.changed < index {
			e.changed = index
			x.put(&e, e.blocks)
		}
	}
}

// count returns the number of extents that were ever written.
func (x *extents) count() (n int) {
	for i := range x.leaves {
		n += x.leaves[i].present().count()
	}
	return n
}

// countInUse returns the number of extents that have allocated blocks.
func (x *extents) countInUse() (n int) {
	for i := range x.leaves {
		n += int(x.leaves[i].inUse)
	}
	return n
}

// memoryBytes returns the heap memory of the leaves.
func (x *extents) memoryBytes() int64 {
	n := cap(x.leaves) * leafBytes
	for i := range x.leaves {
		n += cap(x.leaves[i].words) * 8
	}
	return int64(n)
}
