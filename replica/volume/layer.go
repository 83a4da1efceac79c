package volume

import (
	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// ObjectID names an object: the file on the disk that holds bytes of the volume's files. A file has one with its own
// id. Once there is a snapshot or a clone of it, it continues in another one, whose id never was a file's (newObject).
type ObjectID = FileID

// newObject returns the id of the nth object, from 1 on, that the entry at index makes. An index stays below 2^48.
func newObject(index uint64, nth int) ObjectID { return ObjectID(index | uint64(nth)<<48) }

// objectIndex returns the index of the entry that created an object.
func objectIndex(id ObjectID) uint64 { return uint64(id) & (1<<48 - 1) }

// layer is one object of a file that has, or had, snapshots or clones. A file shows its top: blocks that the top has, and
// through all others what lies below. Only the top of a file is written to; the layers below it are shared and frozen.
// A block of a layer is data, or zeros whatever is below, or absent. That the table says, never the object: it holds zeros
// in all blocks that are not data, as every object does (DESIGN.md, Invariants).
type layer struct {
	id    ObjectID
	ext   extent.Map // blocks that are data
	zeros extent.Map // blocks that are zeros; those that nothing lies below are absent instead
	below *layer     // nil: nothing, zeros
	reach uint64     // bytes of below that show: a file that was cut and has grown again does not get back what it had
	shown uint64     // blocks that are data here, or in what shows from below; counted while a file or a snapshot has it
	moved uint64     // index of the last entry that has freed blocks and noted no change of theirs, or changed what shows from below

	// Not saved.
	above []*layer // those that have it right below them, by id
	users int      // layers right above it, snapshots, and the file that it is the top of
	file  *inode   // that one
	frees uint32   // counts what frees blocks, so that a read that ran beside it sees it
}

// wholeReach: all of what lies below shows. Past the size that a file had when it got a new top there is nothing.
const wholeReach = MaxFileBytes

// blockState is what a layer has of a block.
type blockState uint8

const (
	blockAbsent blockState = iota
	blockData
	blockZeros
)

// run returns the state of the block, and up to where, at most to end, those behind it have the same: a part of them at least.
func (l *layer) run(block, end uint64) (stop uint64, state blockState) {
	num := uint32(block / extent.Blocks)
	e, z := l.ext.Find(num), l.zeros.Find(num)
	if !e.Exists && !z.Exists {
		return min(end, uint64(min(l.ext.First(num), l.zeros.First(num)))*extent.Blocks), blockAbsent
	}
	start := uint64(num) * extent.Blocks
	from := uint(block - start)
	to, has := e.Run(from, uint(min(end-start, extent.Blocks)))
	if has {
		return start + uint64(to), blockData
	}
	if to, has = z.Run(from, to); has {
		return start + uint64(to), blockZeros
	}
	return start + uint64(to), blockAbsent
}

// part is a run of bytes that one object has; of is nil where they are zeros.
type part struct {
	off, end uint64
	of       *layer
	id       ObjectID // and the next as of has it when the part is found
	frees    uint32
}

// parts appends where the bytes [off, end) are, in order. A nil layer is all zeros.
func (l *layer) parts(to []part, off, end uint64) []part {
	for off < end && l != nil {
		stop, state := l.run(off/disk.BlockBytes, extent.BlocksOf(end))
		stop = min(stop*disk.BlockBytes, end)
		switch state {
		case blockData:
			to = join(to, part{off, stop, l, l.id, l.frees})
		case blockZeros:
			to = join(to, part{off: off, end: stop})
		case blockAbsent:
			shows := max(off, min(stop, l.reach))
			to = l.below.parts(to, off, shows)
			to = join(to, part{off: shows, end: stop})
		}
		off = stop
	}
	return join(to, part{off: off, end: end})
}

// join appends a part, to the last one if it continues with it.
func join(to []part, p part) []part {
	if p.off >= p.end {
		return to
	}
	if n := len(to); n > 0 && to[n-1].of == p.of {
		to[n-1].end = p.end
		return to
	}
	return append(to, p)
}

// count returns how many of the blocks that start in bytes [off, end) are no holes; off is a multiple of the block size.
func (l *layer) count(off, end uint64) (blocks uint64) {
	for off < end && l != nil {
		stop, state := l.run(off/disk.BlockBytes, extent.BlocksOf(end))
		switch state {
		case blockData:
			blocks += stop - off/disk.BlockBytes
		case blockAbsent:
			blocks += l.below.count(off, min(stop*disk.BlockBytes, end, l.reach))
		}
		off = stop * disk.BlockBytes
	}
	return blocks
}

// put notes that the blocks [first, end) were written, or punched, by the entry at index.
func (l *layer) put(first, end uint64, hole bool, index uint64) {
	l.shown -= l.count(first*disk.BlockBytes, end*disk.BlockBytes)
	l.set(first, end, hole, index)
	if !hole {
		l.shown += end - first
	}
}

// set is put of a layer of which nobody asks how much it shows.
func (l *layer) set(first, end uint64, hole bool, index uint64) {
	l.ext.Set(first, end, !hole, index)
	if hole && l.below != nil {
		l.zeros.Set(first, min(end, extent.BlocksOf(l.reach)), true, index)
	} else {
		l.zeros.Free(first, end)
	}
}

// cut frees everything from byte size on, of what was size was; what is below shows no further than to there from now on.
func (l *layer) cut(size, was, index uint64) {
	l.shown -= l.count(extent.BlocksOf(size)*disk.BlockBytes, was)
	l.limit(size, index)
}

// limit is cut of a layer of which nobody asks how much it shows.
func (l *layer) limit(size, index uint64) {
	l.ext.Cut(size, index)
	l.zeros.Cut(size, index)
	if size < l.reach {
		l.reach, l.moved = size, index
	}
	l.frees++
}

// object returns the id of the object that the file is written to.
func (in *inode) object() ObjectID {
	if in.top != nil {
		return in.top.id
	}
	return in.id
}

// blocks returns what that object has.
func (in *inode) blocks() *extent.Map {
	if in.top != nil {
		return &in.top.ext
	}
	return &in.ext
}

// used returns how many blocks of the file are no holes, whichever object has them. Programs such as tar take a file for empty
// that has none.
func (in *inode) used() uint64 {
	if in.top != nil {
		return in.top.shown
	}
	return in.ext.Blocks
}

// holds reports whether one of the file's blocks that start in bytes [from, to) is no hole.
func (in *inode) holds(from, to uint64) bool {
	if in.top != nil {
		from = extent.BlocksOf(from) * disk.BlockBytes
		return in.top.count(from, to) > 0
	}
	return in.ext.AnyAllocated(from, to)
}

// next returns the first run of blocks at or after block from that are no holes, within one extent; first is end when there is none.
// It stops looking at block limit.
func (l *layer) next(from, limit uint64) (first, end uint64) {
	for {
		near := limit
		for below := l; below != nil; below = below.below {
			if first, end := below.ext.NextBefore(from, near); first < end {
				near = first
			}
		}
		if near == limit {
			return 0, 0
		}
		from = (near/extent.Blocks + 1) * extent.Blocks
		for _, p := range l.parts(nil, near*disk.BlockBytes, from*disk.BlockBytes) {
			if p.of != nil {
				return p.off / disk.BlockBytes, extent.BlocksOf(p.end)
			}
		}
	}
}
