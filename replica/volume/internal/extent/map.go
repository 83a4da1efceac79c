package extent

import (
	"iter"
	"slices"
	"sort"

	"trinas/replica/disk"
)

// Map is the block map of an object: the extents that were ever written. A block that is not
// allocated reads as zeros. Memory is used only for regions that were written.
//
// Invariant: an object reaches past the first byte of every allocated block, and has nothing
// but zeros in blocks that are not allocated (see DESIGN.md for the exceptions).
type Map struct {
	Leaves []leaf // sorted by key
	Blocks uint64 // allocated, in all extents
	shared bool   // a frozen copy refers to leaves, so they must be copied before a change
}

// Freeze returns a copy that never changes. It takes constant time, because later changes of x copy
// the leaves that they touch. The caller must keep out changes, but not reads.
func (x *Map) Freeze() Map {
	x.shared = true
	return *x
}

// Empty reports that nothing was ever written, so that there is no object.
func (x *Map) Empty() bool { return len(x.Leaves) == 0 }

// leafAt returns the position of the first leaf with at least key. A file without holes has its
// leaf at the position that equals the key.
func (x *Map) leafAt(key uint32) int {
	if n := int(key); n < len(x.Leaves) && x.Leaves[n].Key == key {
		return n
	}
	return sort.Search(len(x.Leaves), func(i int) bool { return x.Leaves[i].Key >= key })
}

// leafOf returns the leaf with key, or nil.
func (x *Map) leafOf(key uint32) *leaf {
	if i := x.leafAt(key); i < len(x.Leaves) && x.Leaves[i].Key == key {
		return &x.Leaves[i]
	}
	return nil
}

// Find returns an extent. If nothing was ever written there, it is empty and does not exist.
func (x *Map) Find(num uint32) Extent {
	if l := x.leafOf(num / LeafExtents); l != nil {
		return l.get(uint(num % LeafExtents))
	}
	return Extent{Num: num}
}

// Put stores an extent, which had blocksBefore allocated blocks.
func (x *Map) Put(e *Extent, blocksBefore uint16) {
	if x.shared {
		x.Leaves, x.shared = slices.Clone(x.Leaves), false
		for i := range x.Leaves {
			x.Leaves[i].shared = true
		}
	}
	key := e.Num / LeafExtents
	i := x.leafAt(key)
	if i == len(x.Leaves) || x.Leaves[i].Key != key {
		x.Leaves = slices.Insert(x.Leaves, i, leaf{Key: key, words: make([]uint64, leafHeadsStart, leafHeadsStart+1)})
	}
	x.Leaves[i].put(e)
	x.Blocks += uint64(e.Blocks) - uint64(blocksBefore)
}

// From iterates over the extents from num on that were ever written. The loop's body may change
// them.
func (x *Map) From(num uint32) iter.Seq[Extent] {
	return func(yield func(Extent) bool) { x.walk(num, MaxCount, false, yield) }
}

// InUse iterates over the extents in [num, end) that have allocated blocks.
func (x *Map) InUse(num, end uint32) iter.Seq[Extent] {
	return func(yield func(Extent) bool) { x.walk(num, end, true, yield) }
}

func (x *Map) walk(num, end uint32, inUse bool, yield func(Extent) bool) {
	for i := x.leafAt(num / LeafExtents); i < len(x.Leaves) && x.Leaves[i].Key*LeafExtents < end; i++ {
		start := x.Leaves[i].Key * LeafExtents
		for slot := uint(max(num, start) - start); !inUse || x.Leaves[i].inUse > 0; slot++ {
			if slot = x.Leaves[i].present().Seek(slot, true); slot == LeafExtents || start+uint32(slot) >= end {
				break
			}
			if e := x.Leaves[i].get(slot); (!inUse || e.Blocks > 0) && !yield(e) {
				return
			}
		}
	}
}

// Differences iterates over the extents that are not the same in before and after, and yields both
// versions. It skips the leaves that the two still share, so it is quick for a frozen copy and its
// original.
func Differences(before, after *Map) iter.Seq2[Extent, Extent] {
	return func(yield func(Extent, Extent) bool) {
		old, now := before.Leaves, after.Leaves
		if len(old) > 0 && len(old) == len(now) && &old[0] == &now[0] {
			return
		}
		none := make([]uint64, leafHeadsStart)
		for len(old)+len(now) > 0 {
			var a, b leaf
			switch {
			case len(now) == 0 || len(old) > 0 && old[0].Key < now[0].Key:
				a, b, old = old[0], leaf{Key: old[0].Key, words: none}, old[1:]
			case len(old) == 0 || now[0].Key < old[0].Key:
				a, b, now = leaf{Key: now[0].Key, words: none}, now[0], now[1:]
			default:
				a, b, old, now = old[0], now[0], old[1:], now[1:]
			}
			if !a.SameMemory(&b) && !a.differences(&b, yield) {
				return
			}
		}
	}
}

func (l *leaf) differences(after *leaf, yield func(Extent, Extent) bool) bool {
	if *l.present() == *after.present() && l.scattered().Count()+after.scattered().Count() == 0 {
		// The heads are all there is, and they are in the same positions. That is the usual case
		// for a fully written image, and avoids unpacking 256 extents to find one.
		old, now := l.heads(), after.heads()
		for i, slot := 0, l.present().Seek(0, true); i < len(old); i, slot = i+1, l.present().Seek(slot+1, true) {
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
	for slot := either.Seek(0, true); slot < LeafExtents; slot = either.Seek(slot+1, true) {
		if a, b := l.get(slot), after.get(slot); a != b && !yield(a, b) {
			return false
		}
	}
	return true
}

// Allocated reports whether the block is allocated.
func (x *Map) Allocated(block uint64) bool {
	e := x.Find(uint32(block / Blocks))
	return e.Bits.Has(uint(block % Blocks))
}

// AnyAllocated reports whether a block that starts in [from, to) bytes is allocated.
func (x *Map) AnyAllocated(from, to uint64) bool {
	first, end := x.NextBefore(BlocksOf(from), BlocksOf(to))
	return first < end
}

// Next returns the first run of allocated blocks at or after block from, as far as it reaches within
// one extent. first equals end if there is none.
func (x *Map) Next(from uint64) (first, end uint64) {
	return x.NextBefore(from, MaxCount*Blocks)
}

// NextBefore is like next, but considers only runs that begin before block limit.
func (x *Map) NextBefore(from, limit uint64) (first, end uint64) {
	if limit = min(limit, MaxCount*Blocks); from >= limit {
		return 0, 0
	}
	for e := range x.InUse(uint32(from/Blocks), uint32((limit-1)/Blocks+1)) {
		start := uint64(e.Num) * Blocks
		if b := e.Bits.Seek(uint(max(from, start)-start), true); b < Blocks && start+uint64(b) < limit {
			return start + uint64(b), start + uint64(e.Bits.Seek(b, false))
		}
	}
	return 0, 0
}

// Holes appends the parts of bytes [off, end) whose blocks are not allocated.
func (x *Map) Holes(to []Run, off, end uint64) []Run {
	for off < end {
		e := x.Find(uint32(off / Bytes))
		start := e.Offset()
		block, allocated := e.Run(uint((off-start)/disk.BlockBytes), Blocks)
		stop := min(end, start+uint64(block)*disk.BlockBytes)
		if !allocated {
			to = AppendRun(to, Run{off, stop})
		}
		off = stop
	}
	return to
}

// First returns the number of the first extent from num on that was ever written, or MaxCount.
func (x *Map) First(num uint32) uint32 {
	for i := x.leafAt(num / LeafExtents); i < len(x.Leaves); i++ {
		start := x.Leaves[i].Key * LeafExtents
		if slot := x.Leaves[i].present().Seek(uint(max(num, start)-start), true); slot < LeafExtents {
			return start + uint32(slot)
		}
	}
	return MaxCount
}

// FirstInUse returns the number of the first extent from num on that has blocks, or MaxCount.
func (x *Map) FirstInUse(num uint32) uint32 {
	for e := range x.InUse(num, MaxCount) {
		return e.Num
	}
	return MaxCount
}

// Set allocates or frees the blocks [first, end) and marks their extents as changed at index.
func (x *Map) Set(first, end uint64, allocate bool, index uint64) {
	for first < end {
		num := first / Blocks
		stop := min(end, (num+1)*Blocks)
		e := x.Find(uint32(num))
		was := e.Blocks
		e.Changed = index
		e.assign(uint(first%Blocks), uint(stop-num*Blocks), allocate)
		x.Put(&e, was)
		first = stop
	}
}

// Free frees the blocks [first, end), which no file or snapshot shows. Their extents do not count
// as changed.
func (x *Map) Free(first, end uint64) {
	for first < end {
		num := first / Blocks
		stop := min(end, (num+1)*Blocks)
		e := x.Find(uint32(num))
		was := e.Blocks
		if e.assign(uint(first%Blocks), uint(stop-num*Blocks), false); e.Blocks != was {
			x.Put(&e, was)
		}
		first = stop
	}
}

// Cut frees everything from byte size on. Extents that held a block there are marked as changed,
// and so is the one that contains size.
func (x *Map) Cut(size, index uint64) {
	first := BlocksOf(size)
	for e := range x.InUse(uint32(size/Bytes), MaxCount) {
		start, was := uint64(e.Num)*Blocks, e.Blocks
		e.Changed = index
		e.assign(uint(max(start, first)-start), Blocks, false)
		x.Put(&e, was)
	}
}

// NoteFreed marks the extents that have holes as changed at index or later, because a replica that
// was away may still have data in those holes.
func (x *Map) NoteFreed(index uint64) {
	for e := range x.From(0) {
		if e.Blocks < Blocks && e.Changed < index {
			e.Changed = index
			x.Put(&e, e.Blocks)
		}
	}
}

// Count returns the number of extents that were ever written.
func (x *Map) Count() (n int) {
	for i := range x.Leaves {
		n += x.Leaves[i].present().Count()
	}
	return n
}

// CountInUse returns the number of extents that have allocated blocks.
func (x *Map) CountInUse() (n int) {
	for i := range x.Leaves {
		n += int(x.Leaves[i].inUse)
	}
	return n
}

// MemoryBytes returns the heap memory of the leaves.
func (x *Map) MemoryBytes() int64 {
	n := cap(x.Leaves) * leafBytes
	for i := range x.Leaves {
		n += cap(x.Leaves[i].words) * 8
	}
	return int64(n)
}

// End returns the position after the last allocated block, in bytes. It is 0 if there is none.
func (x *Map) End() (end uint64) {
	for i := len(x.Leaves) - 1; i >= 0 && end == 0; i-- {
		for e := range x.InUse(x.Leaves[i].Key*LeafExtents, MaxCount) {
			end = e.End()
		}
	}
	return end
}
