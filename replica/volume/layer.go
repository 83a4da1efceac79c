package volume

import (
	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// ObjectID names an object, which is a file on the disk that holds data of the volume's files. A file's first
// object has the file's ID. After a snapshot or a clone, the file continues in another object, whose ID was
// never that of a file (newObject).
type ObjectID = FileID

// newObject returns the ID of the nth object that the entry at index creates. n counts from 1, and an index
// stays below 2^48.
func newObject(index uint64, nth int) ObjectID { return ObjectID(index | uint64(nth)<<48) }

// objectIndex returns the index of the entry that created an object.
func objectIndex(id ObjectID) uint64 { return uint64(id) & (1<<48 - 1) }

// layer is one object of a file that has, or had, snapshots or clones. A file shows the blocks of its top
// layer, and the layers below wherever the top has none. Only the top is written to. The layers below it are
// shared and frozen. Each block of a layer is data, or zeros that hide the layers below, or absent. Only the
// table records which. Like every object, a layer holds zeros in all blocks that are not data (DESIGN.md,
// Invariants).
type layer struct {
	id    ObjectID
	ext   extent.Map // blocks that are data
	zeros extent.Map // blocks that are zeros; where nothing lies below, they are absent instead
	below *layer     // nil: none, which reads as zeros
	reach uint64     // the bytes of below that show, so that a file that is truncated and grows again does not get its old data back
	shown uint64     // the blocks of data that it shows, including those from below; maintained while a file or a snapshot uses it
	moved uint64     // the index of the last entry that has freed blocks without recording that in their extents, or has changed what shows from below

	// Not saved.
	above []*layer // the layers directly above it, by ID
	users int      // the layers directly above it, its snapshots, and the file whose top it is
	file  *inode   // that file
	frees uint32   // counts the entries that free blocks, so that a concurrent read notices them
}

// wholeReach means that all of the layer below shows. That has no data beyond the size that the file had when
// it got its new top.
const wholeReach = MaxFileBytes

// blockState is the state of a block in a layer.
type blockState uint8

const (
	blockAbsent blockState = iota
	blockData
	blockZeros
)

// run returns the state of a block, and a position up to which the following blocks have the same state. That
// is at most end, and may be before the state changes.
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

// part is a run of bytes in one object. of is nil for zeros.
type part struct {
	off, end uint64
	of       *layer
	id       ObjectID // this field and the next are copied from of when the part is found
	frees    uint32
}

// parts appends the parts that hold the bytes [off, end), in order. A nil layer is all zeros.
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

// join appends a part, or extends the last one if they are contiguous.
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

// count returns how many of the blocks that start in the bytes [off, end) hold data. off is a multiple of the
// block size.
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

// set is put without the update of shown.
func (l *layer) set(first, end uint64, hole bool, index uint64) {
	l.ext.Set(first, end, !hole, index)
	if hole && l.below != nil {
		l.zeros.Set(first, min(end, extent.BlocksOf(l.reach)), true, index)
	} else {
		l.zeros.Free(first, end)
	}
}

// cut truncates the layer from the size was to size. From now on, the layer below shows only up to there.
func (l *layer) cut(size, was, index uint64) {
	l.shown -= l.count(extent.BlocksOf(size)*disk.BlockBytes, was)
	l.limit(size, index)
}

// limit is cut without the update of shown.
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

// blocks returns the block map of that object.
func (in *inode) blocks() *extent.Map {
	if in.top != nil {
		return &in.top.ext
	}
	return &in.ext
}

// used returns the number of the file's blocks that hold data, in any object. Programs such as tar regard a
// file without blocks as empty.
func (in *inode) used() uint64 {
	if in.top != nil {
		return in.top.shown
	}
	return in.ext.Blocks
}

// holds reports whether any of the file's blocks that start in the bytes [from, to) holds data.
func (in *inode) holds(from, to uint64) bool {
	if in.top != nil {
		from = extent.BlocksOf(from) * disk.BlockBytes
		return in.top.count(from, to) > 0
	}
	return in.ext.AnyAllocated(from, to)
}

// next returns the first run of data blocks at or after block from, within one extent. first equals end if
// there is none. It stops searching at block limit.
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
