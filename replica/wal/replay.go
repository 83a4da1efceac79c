package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"trinas/replica/disk"
)

const scanBytes = 1 << 20 // the read size of the search for later frames

// replay applies all frames in order. For a sealed segment it uses the segment's index instead.
//
// At most one frame is ever in flight. The log therefore ends at the first invalid frame, which may
// be a torn write. But a valid frame anywhere after it proves that the invalid one had been
// acknowledged.
type replay struct {
	log        *Log
	whole      bool // for tests: read sealed segments in full, like releases without indexes
	unreadable unreadableBlocks
	buf        []byte
	recs       []record
	cut        error    // why the frame after the last valid one is incomplete, if there is such a frame
	last       struct { // the last valid frame
		frame   uint64
		off     int64
		n       int
		damaged bool // it has a damaged entry
	}
}

func (r *replay) run() error {
	l := r.log
	if err := r.findLogID(); err != nil {
		return err
	}
	for i, s := range l.segments {
		if !r.whole && i+1 < len(l.segments) && r.skip(s, l.segments[i+1]) == nil {
			continue
		}
		err := r.segment(s)
		if errors.Is(err, errNoFirstFrame) {
			return r.checkAfterEnd(l.segments[i:], err)
		}
		if err != nil {
			return err
		}
	}
	return r.checkAfterEnd(nil, nil)
}

// checkEnd verifies that the log did not continue after the last valid frame. Two frames are known
// to have been durable even if no frame follows them. One is the last frame before a clean Close
// (index.go). The other is a segment's first frame, if the previous segment has an index
// (sealed.go).
func (r *replay) checkEnd() error {
	l := r.log
	// Frames that are missing from the tail are a LostTail, if the caller can handle one.
	if frame, at := l.lastFrameAtClose(); frame > r.last.frame && (l.opt.OnLostTail == nil || l.w.tail == nil || at.segment != l.tail) {
		return l.damage(&segment{num: at.segment}, at.offset, fmt.Errorf("frame %d, the last when the log was closed, is not there", frame))
	}
	if l.w.tail == nil {
		return r.checkNew()
	}
	if frame, _, _, err := r.readSeal(l.w.tail); err == nil && frame == r.last.frame {
		return l.damage(&segment{num: l.tail + 1}, 0, fmt.Errorf("frame %d, with which the segment began, is not there", frame+1))
	}
	if r.isTailTruncated() {
		return l.damage(l.w.tail, l.w.tail.end, errors.New("the file was cut short"))
	}
	return nil
}

// checkNew returns an error unless a log without frames may be a new one.
func (r *replay) checkNew() error {
	l := r.log
	for _, s := range l.segments {
		if err := r.unreadable.errorAt(s, 0); err != nil {
			return l.segmentError(s, 0, err)
		}
	}
	if frame := l.recordedEnd(); frame > 0 {
		return l.damage(&segment{num: 1}, 0, fmt.Errorf("the log has no frames, but had reached frame %d", frame))
	}
	return nil
}

// isTailTruncated reports whether the tail's file ends within or right behind its frames. A crash cannot
// cause that: a segment has its full size before it is used, and keeps space for its index.
func (r *replay) isTailTruncated() bool {
	l, tail := r.log, r.log.w.tail
	if tail.size-tail.end < disk.BlockBytes {
		return tail.size != l.opt.SegmentBytes // a version without indexes may fill a segment
	}
	b := make([]byte, disk.BlockBytes)
	if readFull(tail.file, b, tail.end) != nil {
		return false // the replay has just read this block
	}
	h, bad := decodeHeader(b, math.MaxInt64)
	if bad != nil || h.logID != l.id || h.frame != r.last.frame+1 || tail.end+int64(frameBytes(int(h.payload))) <= tail.size {
		return false
	}
	return h.tableBytes() > len(b) || checkTable(b, h) == nil // otherwise the length is damaged
}

// errNoFirstFrame means that a segment does not start with a valid frame of its own.
var errNoFirstFrame = errors.New("no first frame")

// segment replays one segment up to its first invalid frame.
func (r *replay) segment(s *segment) error {
	l := r.log
	if s.size == 0 { // a truncated file must not become the tail, because it has no last frame
		return fmt.Errorf("%w: the file is empty", errNoFirstFrame)
	}
	off := int64(0)
	for off < s.size {
		h, b, bad, err := l.readFrame(s, off, r.buf)
		if err != nil {
			return err
		}
		r.buf = b[:cap(b)]
		damaged := false
		if bad == nil {
			r.recs, bad = decodeFrame(b, h, r.recs[:0])
			if damaged = bad != nil && r.hasOnlyDamagedEntries(b, h) && l.hasSuccessor(s, off, h); damaged {
				bad = nil
				l.metDamage.Store(true)
			}
		}
		if bad != nil {
			if !errors.Is(bad, errNoFrame) {
				r.cut = l.segmentError(s, off, bad)
			}
			if off == 0 {
				return fmt.Errorf("%w: %w", errNoFirstFrame, bad)
			}
			break
		}
		if r.last.frame != 0 && h.frame != r.last.frame+1 {
			at, end := s, off
			if off == 0 { // the lost frames were at the end of the previous segment
				at, end = l.w.tail, l.w.tail.end
			}
			return l.damage(at, end, fmt.Errorf("frame %d is followed by frame %d in %s",
				r.last.frame, h.frame, segmentName(s.num)))
		}
		for i := range r.recs {
			if err := r.apply(&r.recs[i], s, off); err != nil {
				return l.damage(s, off, err)
			}
		}
		r.last.frame, r.last.off, r.last.n, r.cut = h.frame, off, frameBytes(int(h.payload)), nil
		r.last.damaged = damaged
		off += int64(r.last.n)
	}
	r.finishSegment(s, off)
	return nil
}

// hasOnlyDamagedEntries reports whether all damage in a frame is within the data of entries. The
// table still identifies these entries, so only a read of them has to fail.
func (r *replay) hasOnlyDamagedEntries(b []byte, h header) bool {
	recs, err := decodeRecords(b, h, r.recs[:0])
	return err == nil && !slices.ContainsFunc(recs, func(rec record) bool { return rec.damaged && rec.kind != kindEntry })
}

// hasSuccessor reports whether the frame after the one at off was begun, which proves that the one at
// off was durable.
func (l *Log) hasSuccessor(s *segment, off int64, h header) bool {
	beginsAt := func(s *segment, off int64) bool {
		next, b, bad, err := l.readFrame(s, off, nil)
		return err == nil && bad == nil && next.frame == h.frame+1 && checkTable(b, next) == nil
	}
	following := l.segment(s.num + 1)
	return beginsAt(s, off+int64(frameBytes(int(h.payload)))) || following != nil && beginsAt(following, 0)
}

// finishSegment records that a segment has been replayed up to the offset end, and makes it the
// tail.
func (r *replay) finishSegment(s *segment, end int64) {
	l := r.log
	s.end = end
	if l.oldest == 0 {
		l.oldest = s.num
	}
	l.tail, l.w.tail, l.w.frame, l.w.last = s.num, s, r.last.frame, r.last.off
}

// checkAfterEnd searches the space after the end of the log: the rest of the tail, and the spares.
// A valid frame there means corruption. Beginning a new segment at every start would make this
// search unnecessary, but a service in a restart loop would then fill the disk.
func (r *replay) checkAfterEnd(spares []*segment, cause error) error {
	l := r.log
	if tail := l.w.tail; tail != nil {
		at, err := r.find(tail, tail.end+disk.BlockBytes)
		if err != nil {
			return err
		}
		if at >= 0 {
			return l.damage(tail, tail.end, fmt.Errorf("no valid frame, but there is one at %d", at))
		}
	} else if len(spares) > 0 {
		// A log without frames is new, so it begins with segment 1, which was created at its full size.
		if first := spares[0]; first.num > 1 || first.size == 0 {
			return l.damage(first, 0, errors.New("the log has no frames: its newest segment was removed or emptied"))
		}
		l.oldest, l.tail = spares[0].num, spares[0].num-1
	} else {
		l.oldest = 1
	}
	for i, s := range spares {
		from := int64(0)
		if i == 0 {
			from = disk.BlockBytes // the first block may belong to the torn frame that was in flight
		}
		at, err := r.find(s, from)
		if err != nil {
			return err
		}
		if at >= 0 {
			return l.damage(spares[0], 0, fmt.Errorf("%w, but there is a valid frame in %s at %d",
				cause, segmentName(s.num), at))
		}
	}
	return nil
}

func (l *Log) damage(s *segment, off int64, cause error) error {
	return fmt.Errorf("segment %s at offset %d: %w: %w", segmentName(s.num), off, cause, ErrDamaged)
}

// apply applies one record to its group.
func (r *replay) apply(rec *record, s *segment, off int64) error {
	l := r.log
	g, known := l.groups[rec.group]
	if !known {
		g = newGroup(l, rec.group)
		l.groups[rec.group] = g
	}
	switch rec.kind {
	case kindEntry, kindIndirect:
		if rec.index <= g.base || rec.index > g.last()+1 {
			return fmt.Errorf("entry %d of group %d, which has %d to %d", rec.index, g.id, g.base+1, g.last())
		}
		place := uint32(off) + rec.place
		g.put(rec.index, rec.ref(s.num, place), nil)
	case kindState:
		if !known { // any earlier entries were in segments that have been freed
			g.base, g.baseTerm, g.first = rec.index, rec.term, rec.last+1
		}
		// Earlier releases could write a base below the previous one, if Compact ran during roll.
		// The higher base applies.
		if rec.last != g.last() || rec.index > rec.last || rec.last+1 == 0 {
			return fmt.Errorf("state of group %d with entries %d to %d, which has %d to %d",
				g.id, rec.index+1, rec.last, g.base+1, g.last())
		}
		g.rebase(rec.index, rec.term)
		g.settle(rec.hard, rec.index)
	case kindReset:
		if rec.index+1 == 0 {
			return fmt.Errorf("reset of group %d to index %d", g.id, rec.index)
		}
		g.reset(rec.index, rec.term)
	case kindRemove:
		delete(l.groups, rec.group)
	}
	return nil
}

// rebase raises the base to that of a state record. It ignores a lower one.
func (g *Group) rebase(index, term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if index > g.base {
		g.setBase(index, term)
	}
}

// rewriteLast writes the last frame again. If its sync failed, or the process was killed before the
// sync, the frame may exist only in the page cache until the next reboot. Another sync would not
// necessarily write it. Only one frame is ever in flight, so all others are durable.
func (r *replay) rewriteLast() error {
	if r.last.damaged {
		return nil // it is durable, because the next frame was begun
	}
	s := r.log.w.tail
	buf := disk.AlignedBytes(r.last.n)
	if err := readFull(s.file, buf, r.last.off); err != nil {
		return fmt.Errorf("segment %s: %w", segmentName(s.num), err)
	}
	// A full copy-on-write file system has no space for the rewrite. The node must still start if
	// the frame is on the disk, because data can be deleted only while it runs.
	err := s.file.WriteSync(buf, r.last.off)
	if err != nil && (!disk.IsNoSpace(err) || !isStored(s.file, buf, r.last.off)) {
		return fmt.Errorf("segment %s: %w", segmentName(s.num), err)
	}
	return nil
}

// isStored reports whether the disk itself, and not only the page cache, holds want at off.
func isStored(f disk.File, want []byte, off int64) bool {
	if f.Sync() != nil {
		return false
	}
	got := disk.AlignedBytes(len(want))
	n, _ := f.ReadStored(got, off) // may return EOF along with the last byte
	return bytes.Equal(got[:n], want)
}

// findLogID takes the log's id from the first segment that begins with a frame.
func (r *replay) findLogID() error {
	for _, s := range r.log.segments {
		h, b, bad, err := r.log.readFrame(s, 0, r.buf)
		if err != nil {
			return err
		}
		r.buf = b[:cap(b)]
		if bad == nil && checkTable(b, h) == nil {
			r.log.id = h.logID
			return nil
		}
	}
	return nil
}

// readFrame reads the frame at offset off of s, into buf if that is large enough. bad tells why
// there is no frame of this segment at that offset. err is an I/O error, or means that the segment
// has a newer format or belongs to another log. The caller must verify the frame's checksums.
func (l *Log) readFrame(s *segment, off int64, buf []byte) (h header, b []byte, bad, err error) {
	if len(buf) < scanBytes {
		buf = make([]byte, scanBytes)
	}
	available := s.size - off
	if available < disk.BlockBytes {
		return h, buf, errNoFrame, nil
	}
	b = buf[:disk.BlockBytes]
	if err := readFull(s.file, b, off); err != nil {
		return h, b, nil, l.segmentError(s, off, err)
	}
	h, bad = decodeHeader(b, available)
	switch {
	case errors.Is(bad, ErrNewerFormat):
		return h, b, nil, l.segmentError(s, off, bad)
	case bad == nil && h.segment != uint64(s.num):
		bad = fmt.Errorf("%w: this one belongs to segment %d", errNoFrame, h.segment)
	}
	if bad != nil {
		return h, b, bad, nil
	}
	n := frameBytes(int(h.payload))
	if n > len(buf) {
		buf = make([]byte, n)
	}
	b = buf[:n]
	if err := readFull(s.file, b, off); err != nil {
		return h, b, nil, l.segmentError(s, off, err)
	}
	if l.id != 0 && h.logID != l.id && checkTable(b, h) == nil {
		if off == 0 {
			return h, b, nil, l.damage(s, off, fmt.Errorf("log %x here, log %x before it", h.logID, l.id))
		}
		bad = fmt.Errorf("%w: this one belongs to log %x", errNoFrame, h.logID)
	}
	return h, b, bad, nil
}

// find searches s, from the given offset, for a frame that is newer than the last valid one. It
// returns the frame's offset, or -1.
//
// A valid header and table are sufficient proof, because stale data cannot pass for them. Frames
// from a recycled file's previous use have another segment number. The blocks of a torn frame after
// its first are not headers. Guest data that resembles a frame lacks the log's random ID.
func (r *replay) find(s *segment, from int64) (int64, error) {
	l := r.log
	buf := make([]byte, scanBytes)
	for off := from; off < s.size; off += scanBytes {
		chunk := buf[:min(scanBytes, s.size-off)]
		if err := readFull(s.file, chunk, off); err != nil {
			return 0, l.segmentError(s, off, err)
		}
		for in := int64(0); in < int64(len(chunk)); in += disk.BlockBytes {
			h, bad := decodeHeader(chunk[in:], s.size-off-in)
			if bad != nil || h.segment != uint64(s.num) || h.frame <= r.last.frame ||
				l.id != 0 && h.logID != l.id {
				continue
			}
			table := make([]byte, h.tableBytes())
			if err := readFull(s.file, table, off+in); err != nil {
				return 0, l.segmentError(s, off+in, err)
			}
			if checkTable(table, h) == nil {
				return off + in, nil
			}
		}
	}
	return -1, nil
}

func (l *Log) segmentError(s *segment, off int64, err error) error {
	return fmt.Errorf("segment %s at offset %d: %w", segmentName(s.num), off, err)
}

func readFull(f disk.File, b []byte, off int64) error {
	n, err := f.ReadAt(b, off)
	if n == len(b) {
		return nil
	}
	if err == nil || err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
