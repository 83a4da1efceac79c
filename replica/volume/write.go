package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// PunchBytes is the shortest run of zeros that is punched out of allocated blocks. Shorter holes would only
// fragment the object.
const PunchBytes = 64 << 10

// piece is a part of a write: bytes to write, or a hole to punch.
type piece struct {
	off, end uint64 // in the file
	hole     bool   // off and end are multiples of the block size
}

// write applies WRITE (RFC 1813 §3.3.7) and DEALLOCATE (RFC 7862 §15.4). If d is not nil, it has already
// stored the bytes.
func (v *Volume) write(index, term uint64, op *Op, d *IndirectWrite, r *Result) error {
	in, e := v.table.find(op.File, op.Gen)
	if e == OK {
		r.Obj = in.before()
		e = in.admits(op)
	}
	r.Verifier = term
	v.pieces = v.pieces[:0]
	if e == OK {
		off, data := op.Offset, op.Data
		if in.top != nil {
			var ok bool
			if off, data, ok = in.top.complete(op); !ok {
				return v.unprepared(index, term, r)
			}
		}
		var err error
		switch {
		case d != nil && d.withoutData:
			v.pieces = append(v.pieces, d.pieces...)
			v.noteMissing(in.object(), d.pieces)
		case d != nil:
			v.pieces = append(v.pieces, d.pieces...)
			err = v.adoptIndirectSums(d)
		case op.Bad:
			err = v.markBad(in, op)
		case op.Kind == Deallocate:
			v.pieces = in.held(v.pieces, off, op.end())
			err = v.writeObject(in, off, nil)
		default:
			v.pieces = cut(v.pieces, in, off, data)
			err = v.writeObject(in, off, data)
		}
		if err != nil {
			return fmt.Errorf("write object %s: %w", v.fs.Path(object.Path(in.object())), err)
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if r.Err = e; e == OK {
		r.Count = uint32(len(op.Data))
		if len(op.Data)+len(v.pieces) > 0 {
			v.written(index, in, op)
		}
		r.Obj.After = in.attr()
	}
	if op.Attached && in != nil {
		in.fence.heard(op.ID)
	}
	v.remember(index, op, r)
	v.applied, v.term = index, term
	return nil
}

// unprepared skips a write that lacks bytes which Apply must not read.
func (v *Volume) unprepared(index, term uint64, r *Result) error {
	*r = Result{Err: EUNPREPARED}
	v.mu.Lock()
	v.applied, v.term = index, term
	v.mu.Unlock()
	return nil
}

// admits decides whether the write may happen.
func (in *inode) admits(op *Op) Errno {
	if e := in.checkWrite(op); e != OK {
		return e
	}
	return in.fence.refuses(op)
}

// checkWrite is admits without the check of the writing node.
func (in *inode) checkWrite(op *Op) Errno {
	if e := in.regular(); e != OK {
		return e
	}
	if !in.writable(&op.Cred) {
		return EACCES
	}
	if op.Kind == Deallocate {
		return in.checkHole(op)
	}
	if op.Offset > MaxFileBytes || uint64(len(op.Data)) > MaxFileBytes-op.Offset {
		return EFBIG
	}
	if op.Bad && (len(op.Data) == 0 || op.end() > extent.BlocksOf(in.size)*disk.BlockBytes) {
		return EINVAL
	}
	return OK
}

// markBad is writeObject for a Write with Bad. The table gets the blocks as data, so that they are
// neither holes nor let a lower layer show.
func (v *Volume) markBad(in *inode, op *Op) error {
	v.pieces = append(v.pieces, piece{off: op.Offset, end: op.end()})
	v.comparison.leave(in.object(), op.Offset, op.end())
	return v.objects.MarkBad(in.object(), op.Offset, op.end())
}

// writeObject brings the pieces of data, which starts at off, into the file's object.
func (v *Volume) writeObject(in *inode, off uint64, data []byte) error {
	if len(v.pieces) == 0 {
		return nil
	}
	id := in.object()
	v.comparison.leave(id, v.pieces[0].off, v.pieces[len(v.pieces)-1].end)
	create := false
	for _, p := range v.pieces {
		if p.hole {
			v.indirectWrites.noteFreed(id)
		} else {
			create = true
		}
	}
	o, err := v.objects.Acquire(id, create)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // replay of holes in an object that a later entry has removed
	}
	if err != nil {
		return err
	}
	defer v.objects.Release(o)
	for _, p := range v.pieces {
		if p.hole {
			err = v.objects.PunchSoon(o.File, p.off, p.end)
		} else {
			err = v.writePiece(o.File, in.blocks(), data[p.off-off:p.end-off], p.off)
		}
		if err == nil && !p.hole && p.end >= in.size {
			err = v.repairLastBlock(o.File, id, data[p.off-off:p.end-off], p.end)
		}
		if err != nil {
			return err
		}
		v.objects.Wrote(o, p.off, p.end-p.off)
	}
	return v.objects.Settle()
}

// repairLastBlock follows a write of p that ends a file at byte end. If the file's last block is bad, and p
// has all that the file holds of it, it writes that block as a whole.
func (v *Volume) repairLastBlock(file *object.File, id ObjectID, p []byte, end uint64) error {
	n := end % disk.BlockBytes
	if n == 0 || n > uint64(len(p)) || !v.objects.IsBad(id, end-n) {
		return nil
	}
	block := make([]byte, disk.BlockBytes)
	copy(block, p[uint64(len(p))-n:])
	_, err := file.WriteAt(block, int64(end-n))
	return err
}

// directBytes is the size from which a write into unallocated blocks bypasses the page cache. A restored
// image would otherwise fill the memory of each node, and cost another copy there. Overwrites use the page
// cache, because it may hold those blocks. A direct write to a range that is being read can leave a stale
// page, for which Linux fails the next sync.
const directBytes = 256 << 10

// directBuffers has aligned buffers of MaxIOBytes, because an entry's bytes are not aligned.
var directBuffers = sync.Pool{New: func() any {
	b := disk.AlignedBytes(MaxIOBytes)
	return &b
}}

// writePiece writes p into an object at off. x is the file's block map before the write.
func (v *Volume) writePiece(file *object.File, x *extent.Map, p []byte, off uint64) error {
	if len(p) < directBytes || len(p) > MaxIOBytes || off%disk.BlockBytes != 0 || len(p)%disk.BlockBytes != 0 || x.AnyAllocated(off, off+uint64(len(p))) ||
		v.slowFlush.Load() { // each direct write would wait for one of the log's flushes
		_, err := file.WriteAt(p, int64(off))
		return err
	}
	b := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(b)
	return file.WriteDirect((*b)[:copy(*b, p)], int64(off))
}

// written records the work of writeObject in the table.
func (v *Volume) written(index uint64, in *inode, op *Op) {
	x := in.blocks()
	was := x.Blocks
	for _, p := range v.pieces {
		if first, end := p.off/disk.BlockBytes, extent.BlocksOf(p.end); in.top != nil {
			in.top.put(first, end, p.hole, index)
		} else {
			x.Set(first, end, !p.hole, index)
		}
		if p.hole {
			in.shrinks++ // the blocks may get an indirect write before a read of them is over
		}
	}
	v.table.blocks += x.Blocks - was
	if op.Kind == Write && !op.Bad {
		in.size = max(in.size, op.end())
	}
	in.loseSetID(&op.Cred)
	in.changed(op)
	v.table.stamped(op.Time)
}

// cut appends the pieces for a write of data at off. It skips zeros over holes, punches long runs of zero
// blocks, and writes everything else. It depends only on the data and the table, so every replica and every
// replay does the same.
func cut(pieces []piece, in *inode, off uint64, data []byte) []piece {
	end := off + uint64(len(data))
	for at := off; at < end; {
		stop := min(end, (at/disk.BlockBytes+1)*disk.BlockBytes)
		if !object.IsZero(data[at-off : stop-off]) {
			pieces = extend(pieces, at, stop)
			at = stop
			continue
		}
		// A run of zero blocks, of which the first and the last may be partial.
		for stop < end && object.IsZero(data[stop-off:min(end, stop+disk.BlockBytes)-off]) {
			stop = min(end, stop+disk.BlockBytes)
		}
		pieces = cutZeros(pieces, in, at, stop)
		at = stop
	}
	return pieces
}

// cutZeros appends the pieces for zeros from at to end.
func cutZeros(pieces []piece, in *inode, at, end uint64) []piece {
	from, to := extent.BlocksOf(at)*disk.BlockBytes, end/disk.BlockBytes*disk.BlockBytes
	if to < from+PunchBytes {
		return zeroBlocks(pieces, in, at, end)
	}
	pieces = zeroBlocks(pieces, in, at, from)
	if in.holds(from, to) {
		pieces = append(pieces, piece{off: from, end: to, hole: true})
	}
	return zeroBlocks(pieces, in, to, end)
}

// zeroBlocks appends a write of zeros for those of the blocks that hold data.
func zeroBlocks(pieces []piece, in *inode, at, end uint64) []piece {
	for at < end {
		stop := min(end, (at/disk.BlockBytes+1)*disk.BlockBytes)
		if in.holds(at/disk.BlockBytes*disk.BlockBytes, stop) {
			pieces = extend(pieces, at, stop)
		}
		at = stop
	}
	return pieces
}

// extend appends bytes to write, or extends the last piece if they follow it.
func extend(pieces []piece, at, end uint64) []piece {
	if n := len(pieces); n > 0 && !pieces[n-1].hole && pieces[n-1].end == at {
		pieces[n-1].end = end
		return pieces
	}
	return append(pieces, piece{off: at, end: end})
}
