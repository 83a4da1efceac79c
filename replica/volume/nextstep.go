package volume

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"math/bits"

	"trinas/replica/disk"
)

// upkeepAt is how far NextGCStep has come. Its caller changes it, with Volume.mu held for reading.
type upkeepAt struct {
	letGo uint64 // table.letGo and 1, when what follows began
	idle  bool   // there was nothing left to do

	up     ObjectID // is being merged
	extent uint32   // and this one of it comes next

	shared ObjectID // layers before this one have nothing to be trimmed
	block  uint64   // nor has it before this block
}

// NextGCStep gives the next step of giving back what no file and no snapshot needs any more, as an operation to propose; nil when there
// is none for now: it is asked again in a while, which costs nothing where there is nothing to do. Each has at most 1 MiB of bytes. A
// result of ENOTSYNC says no more than that the file was written to meanwhile. One goroutine calls it; else as Prepare.
func (v *Volume) NextGCStep() (op *Op, err error) {
	for more := true; more && op == nil; {
		if err = v.look(func() (parts []part) {
			op, parts, more = v.nextStep()
			return parts
		}, func(parts []part, check bool) (*part, error) {
			return v.readParts(parts, op.Data[bitmapBytes:], check)
		}); err != nil {
			return nil, err
		}
	}
	if op == nil || len(op.Data) <= bitmapBytes {
		return op, nil
	}
	// What nobody has compared or written since there are checksums may be damaged here, and would go to all replicas.
	which, _, _ := splitMerge(op.Data)
	known, err := v.objects.known(op.File, uint32(op.Offset/ExtentBytes), which)
	if err != nil {
		return nil, v.failRead(err, "")
	}
	if !known {
		return nil, nil // the next verification makes it known
	}
	return op, nil
}

// nextStep finds what is to be done, and what has to be read for it; more: it has not looked everywhere. Called with mu held for reading.
func (v *Volume) nextStep() (op *Op, parts []part, more bool) {
	t, at := &v.table, &v.upkeepAt
	if at.letGo != t.letGo+1 {
		*at = upkeepAt{letGo: t.letGo + 1}
	}
	if at.idle || len(t.order) == 0 {
		return nil, nil, false
	}
	above := t.allAbove()
	for _, l := range t.order {
		if l.users == 0 {
			return &Op{Kind: FreeLayer, File: l.id}, nil, false
		}
	}
	for _, l := range t.order {
		if l.users == 1 && len(above[l]) == 1 {
			op, parts = v.nextMerge(above[l][0])
			return op, parts, false
		}
	}
	from, _ := t.layerAt(at.shared)
	for _, l := range t.order[from:] {
		if l.users > len(above[l]) {
			continue // a file or a snapshot has it
		}
		if l.id != at.shared {
			at.shared, at.block = l.id, 0
		}
		runs, next := unseen(l, above, at.block, 1)
		if at.block = next; len(runs) > 0 {
			at.block = runs[0].first
			return &Op{Kind: FreeLayer, File: l.id, Offset: at.block * disk.BlockBytes}, nil, false
		}
		if next == 0 {
			at.shared++
		}
		return nil, nil, true
	}
	at.idle = true
	return nil, nil, false
}

// nextMerge is nextStep for a layer that is to be one with what lies below it. An extent that a guest writes to all the time is
// left for later: each goes its turn.
func (v *Volume) nextMerge(up *layer) (op *Op, parts []part) {
	unites := up.reach == wholeReach && up.ext.blocks == 0 && up.zeros.blocks == 0
	if low := up.below; unites && up.file != nil && low.below != nil && low.moved < up.moved {
		// unite gives the file's top the lower layer's moved. An older one would admit a Fill that was read before a rollback
		// (layer.complete). A FreeLayer that frees nothing raises it, and does so on replicas of every version alike.
		return &Op{Kind: FreeLayer, File: low.id, Offset: MaxFileBytes}, nil
	}
	op = &Op{Kind: Merge, File: up.id, Verifier: v.applied, Data: make([]byte, bitmapBytes, bitmapBytes+ExtentBytes)}
	if up.reach < wholeReach || unites {
		return op, nil // the table is all that it takes
	}
	at := &v.upkeepAt
	if at.up != up.id {
		at.up, at.extent = up.id, 0
	}
	num := up.firstToMove(at.extent)
	if num == maxExtents {
		num = up.firstToMove(0)
	}
	at.extent = num + 1
	op.Offset = uint64(num) * ExtentBytes
	e := up.ext.find(num)
	for i, word := range e.bitmap() {
		binary.LittleEndian.PutUint64(op.Data[i*8:], word)
	}
	op.Data = op.Data[:bitmapBytes+int(e.blocks)*disk.BlockBytes]
	_ = e.runs(func(from, n uint64, allocated bool) error {
		if allocated {
			parts = append(parts, part{op.Offset + from, op.Offset + from + n, up, up.id, up.frees})
		}
		return nil
	})
	return op, parts
}

// firstToMove gives the first extent from num on of which the layer has anything. Whatever it has zeros of it has an extent of.
func (l *layer) firstToMove(num uint32) uint32 {
	for ; ; num++ {
		if num = l.ext.first(num); num == maxExtents || l.ext.find(num).blocks > 0 {
			return num
		}
		if z := l.zeros.find(num); z != nil && z.blocks > 0 {
			return num
		}
	}
}

// known reports whether these blocks of an extent have a checksum.
func (s *objects) known(id ObjectID, num uint32, which [extentBlocks / 64]uint64) (known bool, err error) {
	o, err := s.acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // removed meanwhile
	}
	if err != nil {
		return false, err
	}
	defer s.release(o)
	known = true
	err = o.file.use(num, func(sums *[extentBlocks]uint32) bool {
		for i, sum := range sums {
			known = known && (sum != 0 || which[i/64]&(1<<(i%64)) == 0)
		}
		return false
	})
	return known, err
}

// bitmapBytes are at the head of a Merge's Data: which blocks of the extent follow, a bit each.
const bitmapBytes = extentBlocks / 8

// splitMerge gives the blocks that a Merge has, and their bytes.
func splitMerge(b []byte) (which [extentBlocks / 64]uint64, blocks []byte, ok bool) {
	if len(b) < bitmapBytes {
		return which, nil, false
	}
	n := 0
	for i := range which {
		which[i] = binary.LittleEndian.Uint64(b[i*8:])
		n += bits.OnesCount64(which[i])
	}
	blocks = b[bitmapBytes:]
	return which, blocks, len(blocks) == n*disk.BlockBytes
}
