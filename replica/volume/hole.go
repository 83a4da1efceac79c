package volume

import (
	"encoding/binary"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// end returns where a Write or Deallocate ends.
func (op *Op) end() uint64 {
	if op.Kind == Deallocate {
		return op.Offset + uint64(op.Count)
	}
	return op.Offset + uint64(len(op.Data))
}

// Overlaps reports whether two operations change some of the same bytes. Each must be a Write or a
// Deallocate.
func (op *Op) Overlaps(other *Op) bool { return op.Offset < other.end() && other.Offset < op.end() }

// checkHole checks that a Deallocate covers whole blocks of the file.
func (in *inode) checkHole(op *Op) Errno {
	end := op.end()
	switch {
	case op.Count > MaxHoleBytes, op.Offset > in.size, end > extent.BlocksOf(in.size)*disk.BlockBytes,
		op.Offset%disk.BlockBytes != 0, end%disk.BlockBytes != 0 && end != in.size:
		return EINVAL
	}
	return OK
}

// held appends the allocated parts of the bytes [off, end), as pieces to punch. They are as coarse as
// extents, because a small hole costs a file system as much as a large one.
func (in *inode) held(pieces []piece, off, end uint64) []piece {
	end = extent.BlocksOf(end) * disk.BlockBytes
	for off < end {
		stop := min(end, (off/ExtentBytes+1)*ExtentBytes)
		if in.holds(off, stop) {
			if n := len(pieces); n > 0 && pieces[n-1].end == off {
				pieces[n-1].end = stop
			} else {
				pieces = append(pieces, piece{off: off, end: stop, hole: true})
			}
		}
		off = stop
	}
	return pieces
}

// Bounds of a ReadMap, which holds the table's lock.
const (
	maxMapRuns  = 1024
	maxMapSteps = 4096 // the pieces of data that it examines, each within one extent
)

// readMap answers ReadMap with the runs of data, in 16 bytes each. Adjacent runs are joined. EOF says whether
// the range has no further ones.
func (in *inode) readMap(op *Op, r *Result) {
	if r.Err = in.regular(); r.Err == OK && !in.readable(&op.Cred) {
		r.Err = EACCES
	}
	if r.Err != OK {
		return
	}
	var runs []Run
	at, limit := op.Offset, in.size
	if op.Count != 0 {
		limit = op.Offset + uint64(op.Count)
	}
	for range maxMapSteps {
		start, end := in.nextData(at, limit)
		if end == 0 {
			r.EOF = true
			break
		}
		if n := len(runs); n > 0 && runs[n-1].End == start {
			runs[n-1].End = end
		} else if n == maxMapRuns {
			break
		} else {
			runs = append(runs, Run{Offset: start, End: end})
		}
		at = end
	}
	r.Data = make([]byte, 0, 16*len(runs))
	for _, run := range runs {
		r.Data = wire.AppendU64(wire.AppendU64(r.Data, run.Offset), run.End)
	}
}

// DecodeMap decodes the reply to a ReadMap: the ranges with data, in order. Everything between them is a
// hole. So is the rest of the range if the result's EOF is set. Otherwise the caller asks again from the end
// of the last range. A primary of an older version also answers beyond the range.
func DecodeMap(data []byte) ([]Run, error) {
	if len(data)%16 != 0 {
		return nil, fmt.Errorf("a map of %d bytes is invalid", len(data))
	}
	runs := make([]Run, 0, len(data)/16)
	for ; len(data) > 0; data = data[16:] {
		runs = append(runs, Run{Offset: binary.LittleEndian.Uint64(data), End: binary.LittleEndian.Uint64(data[8:])})
	}
	return runs, nil
}

// Run is a range of a file's bytes.
type Run = extent.Run

// ExtentBytes is the unit in which a file records the index of its last change.
const ExtentBytes = extent.Bytes
