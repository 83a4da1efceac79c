package rescue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// Range is some bytes of a file.
type Range struct {
	Offset uint64 `json:"offset"`
	Length uint64 `json:"length"`
}

// Ranges are in order, and do not touch.
type Ranges []Range

func (rs Ranges) add(offset, end uint64) Ranges {
	if n := len(rs); n > 0 && rs[n-1].Offset+rs[n-1].Length == offset {
		rs[n-1].Length = end - rs[n-1].Offset
		return rs
	}
	return append(rs, Range{offset, end - offset})
}

func (rs Ranges) bytes() (n uint64) {
	for _, r := range rs {
		n += r.Length
	}
	return n
}

// maxShownRanges is how many of them a message names.
const maxShownRanges = 16

// String names the first ranges by their first and last bytes.
func (rs Ranges) String() string {
	var parts []string
	for _, r := range rs[:min(len(rs), maxShownRanges)] {
		parts = append(parts, fmt.Sprintf("%d-%d", r.Offset, r.Offset+r.Length-1))
	}
	if more := len(rs) - len(parts); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more ranges (--json lists all)", more))
	}
	return "bytes " + strings.Join(parts, ", ")
}

// Doubts are the ranges of a file that a rescue cannot vouch for.
type Doubts struct {
	Lost       Ranges `json:"lost,omitempty"`       // cannot be read; the copy has zeros
	Unverified Ranges `json:"unverified,omitempty"` // copied as they are, and may be wrong
	// Unchecked ranges have no checksum, and no sign of damage either. The first release wrote such
	// bytes. So does the replay of a partial write, if its block does not match the saved checksum.
	Unchecked Ranges `json:"unchecked,omitempty"`

	cause error // why the first lost bytes are
}

// errErased is the error of a read of blocks whose data is gone.
var errErased = errors.New("the disk has zeros where the file had data; a later log entry may have freed them")

// errUnreadable is the error of a read of a bad sector, or of a block that is marked as bad.
var errUnreadable = errors.New("the disk cannot read the block, or it was already lost when it was copied to this node")

// inspect compares the bytes [off, end) with their checksums. It may return errErased or errUnreadable.
func (v *Volume) inspect(file volume.FileID, gen uint32, off, end uint64) (volume.Inspection, error) {
	found, err := v.replica.Inspect(file, gen, off, end)
	if err == nil && len(found.Unreadable) > 0 {
		err = errUnreadable
	}
	if err == nil && (len(found.Erased) > 0 || v.mayLackBlocks && len(found.UnknownZeros) > 0) {
		err = errErased
	}
	return found, err
}

// Extract writes a regular file's data to out, and leaves out holes and blocks of zeros: a file of
// 10 TiB with 1 GiB of data takes as long as 1 GiB. progress, if not nil, is told how far it is.
func (v *Volume) Extract(ctx context.Context, file volume.Attr, name string, out io.WriterAt, progress func(doneBytes uint64)) (Doubts, error) {
	x := &extraction{volume: v, file: file, name: name, out: out, buf: make([]byte, min(file.SizeBytes, volume.ExtentBytes))}
	for off := uint64(0); ; {
		start, end, errno := v.replica.NextData(file.File, file.Gen, off)
		if errno != volume.OK {
			return Doubts{}, fmt.Errorf("copy of %s: %w", name, syscall.Errno(errno))
		}
		if end == 0 {
			break
		}
		if err := x.run(ctx, start, end); err != nil {
			return Doubts{}, err
		}
		if off = end; progress != nil {
			progress(off)
		}
	}
	// Checksums match whatever a resync has copied, and say nothing about a file's name or size.
	if (v.Unfinished || v.Incomplete()) && file.SizeBytes > 0 {
		x.doubts.Unverified = Ranges{{0, file.SizeBytes}}
	}
	return x.doubts, nil
}

// extraction is one call of Extract.
type extraction struct {
	volume *Volume
	file   volume.Attr
	name   string
	out    io.WriterAt
	buf    []byte
	doubts Doubts
}

// run copies the bytes from start to end, of one extent at most: at once, or block by block when that fails.
func (x *extraction) run(ctx context.Context, start, end uint64) error {
	piece := end - start
	for off := start; off < end; {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("copy of %s: %w", x.name, err)
		}
		stop := min(off+piece, end)
		n, err := x.volume.readAt(x.file, x.name, x.buf[:stop-off], int64(off))
		var found volume.Inspection
		if err == nil {
			found, err = x.volume.inspect(x.file.File, x.file.Gen, off, stop)
		}
		switch {
		case err == nil:
			for _, r := range found.Changed {
				x.doubts.Unverified = x.doubts.Unverified.add(r.Offset, r.End)
			}
			for _, r := range found.Unchecked {
				x.doubts.Unchecked = x.doubts.Unchecked.add(r.Offset, r.End)
			}
			if err := writeSparse(x.out, x.buf[:n], int64(off)); err != nil {
				return err
			}
		case stop-off > disk.BlockBytes:
			piece = disk.BlockBytes
			continue
		default:
			x.doubts.Lost, x.doubts.cause = x.doubts.Lost.add(off, stop), cmp.Or(x.doubts.cause, err)
		}
		off = stop
	}
	return nil
}

// writeSparse writes p at off, but leaves out blocks of zeros: the file is new and has its size,
// so they read as zeros.
func writeSparse(out io.WriterAt, p []byte, off int64) error {
	var zeros [disk.BlockBytes]byte
	start := 0 // of the run of blocks that has to be written
	for at := 0; at < len(p); at += disk.BlockBytes {
		end := min(at+disk.BlockBytes, len(p))
		if !bytes.Equal(p[at:end], zeros[:end-at]) {
			continue
		}
		if start < at {
			if _, err := out.WriteAt(p[start:at], off+int64(start)); err != nil {
				return err
			}
		}
		start = end
	}
	if start < len(p) {
		_, err := out.WriteAt(p[start:], off+int64(start))
		return err
	}
	return nil
}
