package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// This file serves a reader of a stopped node, which has no primary to say how far the objects are
// ahead of the table (consistent.go). The log's commit index is no bound for that: it is saved
// with later writes, after the entries have been applied.

// MayHaveApplied reports whether the objects may show the effect of an entry beyond Applied. If so,
// the table has to reach that entry before files are read. found is the volume's directory as the
// node left it, without what a replay has written since.
//
// An entry that frees, moves or marks blocks always may. A write may if the objects hold some of its
// bytes. Removals and truncations are not reported, so that they hide no file; Inspect finds the
// blocks that they have taken.
func (v *Volume) MayHaveApplied(e Entry, found disk.FS) (bool, error) {
	if IsIndirectEntry(e.Data) {
		return false, nil // its bytes were there before it was logged
	}
	switch PeekKind(e.Data) {
	case Merge, LocalMerge, FreeLayer, Deallocate, Repair:
		return true, nil
	case Write:
		var op Op
		if err := op.Decode(e.Data); err != nil {
			return false, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		if op.Bad {
			return true, nil
		}
		return v.holdsWrite(&op, found)
	}
	return false, nil
}

// holdsWrite reports whether a block of the file's object has the bytes that op writes to it.
func (v *Volume) holdsWrite(op *Op, found disk.FS) (bool, error) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	in, e := v.table.find(op.File, op.Gen)
	if e != OK || in.checkWrite(op) != OK {
		return false, nil
	}
	file, err := found.Open(object.Path(in.object()), disk.ReadOnly)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer file.Close()
	stored := make([]byte, len(op.Data))
	if _, err := readFound(file, stored, op.Offset); err != nil {
		return false, err
	}
	for at := op.Offset; at < op.end(); {
		block := at / disk.BlockBytes
		stop := min(op.end(), (block+1)*disk.BlockBytes)
		written := op.Data[at-op.Offset : stop-op.Offset]
		if bytes.Equal(written, stored[at-op.Offset:stop-op.Offset]) && (!object.IsZero(written) || in.blocks().Allocated(block)) {
			return true, nil
		}
		at = stop
	}
	return false, nil
}

// readFound reads from an object as the node left it, and returns how much of p the object reaches.
// An unreadable block is returned as object.Filler.
func readFound(file disk.File, p []byte, off uint64) (n int, err error) {
	if n, err = file.ReadAt(p, int64(off)); disk.IsUnreadable(err) {
		block := disk.AlignedBytes(disk.BlockBytes)
		for n, err = 0, nil; n < len(p) && err == nil; {
			at, got := off+uint64(n), 0
			skip := int(at % disk.BlockBytes)
			if got, err = file.ReadStored(block, int64(at)-int64(skip)); disk.IsUnreadable(err) {
				got, err = copy(block, object.Filler), nil
			}
			n += copy(p[n:], block[min(skip, got):got])
		}
	}
	if errors.Is(err, io.EOF) {
		return n, nil
	}
	return n, err
}

// ChecksumDir holds the checksum files, in a volume's directory.
const ChecksumDir = object.SumsDir

// Inspection lists the ranges of a file that no checksum confirms. Holes are in none of them.
type Inspection struct {
	Changed      []Run // bytes that do not match their checksums, or have lost them
	Erased       []Run // zeros that do not
	Unreadable   []Run // blocks that the disk cannot read, or that are marked as bad: their bytes are no data
	UnknownZeros []Run // zeros without a checksum: freed by a later entry, or written by the first release
	Unchecked    []Run // all bytes without a checksum, unless the object is known to have lost it
}

// Inspect compares the bytes [off, end) of a regular file with their checksums. Nothing may be
// applied meanwhile.
func (v *Volume) Inspect(id FileID, gen uint32, off, end uint64) (found Inspection, err error) {
	v.mu.RLock()
	var parts []part
	if in, e := v.table.find(id, gen); e == OK && in.typ == Regular {
		top := in.top
		if top == nil {
			top = &layer{id: in.id, ext: in.ext}
		}
		parts = top.parts(nil, off, min(end, in.size))
	}
	v.mu.RUnlock()
	for _, p := range parts {
		if p.of == nil {
			continue
		}
		if err := v.inspect(p, &found); err != nil {
			return found, fmt.Errorf("read object %s: %w", v.fs.Path(object.Path(p.id)), err)
		}
	}
	return found, nil
}

func (v *Volume) inspect(p part, found *Inspection) error {
	o, err := v.objects.Acquire(p.id, false)
	if err != nil {
		return err
	}
	defer v.objects.Release(o)
	first := p.off - p.off%disk.BlockBytes
	blocks := make([]byte, extent.BlocksOf(p.end)*disk.BlockBytes-first)
	if _, err := o.File.ReadAt(blocks, int64(first)); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	for at := first; at < p.end; at += disk.BlockBytes {
		block := blocks[at-first:][:disk.BlockBytes]
		sum, err := o.File.Sum(int64(at))
		if err != nil {
			return err
		}
		run := Run{Offset: max(at, p.off), End: min(at+disk.BlockBytes, p.end)}
		passes := object.Matches(block, sum)
		if !passes && object.HasFiller(block) {
			found.Unreadable = extent.AppendRun(found.Unreadable, run)
			continue
		}
		unknown := sum == 0 && !v.objects.IsBad(p.id, at) && !v.objects.Suspects(p.id, int64(at))
		if unknown {
			found.Unchecked = extent.AppendRun(found.Unchecked, run)
		}
		switch {
		case passes, unknown && !object.IsZero(block):
		case unknown:
			found.UnknownZeros = extent.AppendRun(found.UnknownZeros, run)
		case object.IsZero(block):
			found.Erased = extent.AppendRun(found.Erased, run)
		default:
			found.Changed = extent.AppendRun(found.Changed, run)
		}
	}
	return nil
}
