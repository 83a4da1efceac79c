package volume

import (
	"errors"
	"fmt"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// readSnapshot is readOnce for ReadSnapshot.
func (v *Volume) readSnapshot(op *Op, r *Result, keepLock bool) (again bool, err error) {
	v.mu.RLock()
	*r = Result{}
	at := v.table.snapshotOf(FileRef{File: op.File, Gen: op.Gen}, op.Name)
	switch err = v.failure; {
	case err != nil:
	case op.Cred.UID != 0:
		r.Err = EACCES
	case at < 0:
		r.Err = ENOENT
	case op.Offset >= v.table.snaps[at].size:
		r.EOF = true
	default:
		s := v.table.snaps[at]
		want := min(uint64(op.Count), MaxIOBytes, s.size-op.Offset)
		r.EOF = op.Offset+want == s.size
		return v.readLayers(s.of, op, r, int(want), keepLock, func() bool { return !slices.Contains(v.table.snaps, s) })
	}
	v.mu.RUnlock()
	return false, err
}

// readLayers is the rest of readOnce for bytes that may lie in several objects. It is called with mu held for
// reading, and releases it. The parts found in the table stay valid unless a truncation or garbage collection
// frees blocks of their objects meanwhile. outdated reports, with mu held, whether the file or snapshot
// itself has been removed or truncated.
func (v *Volume) readLayers(top *layer, op *Op, r *Result, want int, keepLock bool, outdated func() bool) (again bool, err error) {
	var few [8]part
	parts := top.parts(few[:0], op.Offset, op.Offset+uint64(want))
	check := v.consistent()
	if !keepLock {
		v.mu.RUnlock()
	}
	buf := slices.Grow(op.Data[:0], want)[:want]
	lacks, err := v.readParts(parts, buf, check)
	if !keepLock {
		v.mu.RLock()
	}
	again = v.lostBlocks(parts) || outdated() || lacks != nil && !keepLock
	v.mu.RUnlock()

	switch {
	case err != nil && !isBad(err):
		return false, v.failRead(err)
	case isBad(err):
		return false, err
	case again:
		return true, nil
	case lacks != nil:
		return false, v.lacking(lacks)
	}
	r.Data, r.Count = buf, uint32(want)
	return false, nil
}

// readParts fills p, which begins with the first part. lacks is a part whose object ends too early, which is
// damage unless the table has changed meanwhile. A wrong checksum gives a *BadBlock, unless Options.Rescue is
// set.
func (v *Volume) readParts(parts []part, p []byte, check bool) (lacks *part, err error) {
	for i := range parts {
		part := &parts[i]
		n := part.end - part.off
		if part.of == nil {
			clear(p[:n])
			p = p[n:]
			continue
		}
		got, _, err := v.objects.ReadAt(part.id, p[:n], int64(part.off), check, nil)
		if bad, is := errors.AsType[*BadBlock](err); is && v.opt.Rescue != nil {
			v.opt.Rescue(bad) // its bytes are returned anyway
			err = nil
		}
		if err != nil {
			if !isBad(err) {
				err = fmt.Errorf("read object %s at %d: %w", v.fs.Path(object.Path(part.id)), part.off, err)
			}
			return nil, err
		}
		// An object must include at least the first byte of its last block.
		last := (part.end - 1) / disk.BlockBytes * disk.BlockBytes
		if end := part.off + uint64(got); end <= last {
			lacks = part
		} else if got == 0 {
			if n, _, err := v.objects.ReadAt(part.id, make([]byte, 1), int64(last), false, nil); err != nil || n == 0 {
				return part, err
			}
		}
		p = p[n:]
	}
	return lacks, nil
}

// lacking returns the error for a part whose object ends too early.
func (v *Volume) lacking(p *part) error {
	return v.objects.BadBlock(p.id, int64(p.end-1), object.LostData)
}

// lostBlocks reports whether blocks of the parts' objects were freed since the parts were found. Called with
// mu held.
func (v *Volume) lostBlocks(parts []part) (lost bool) {
	for _, p := range parts {
		if p.of != nil && p.of.frees != p.frees {
			lost = true
			if v.table.object(p.id) == nil && v.sources.objects[p.id] == nil { // after a merge it may be the file's own
				v.objects.Drop(p.id) // removed, and we may have opened it again
			}
		}
	}
	return lost
}
