package wal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"trinas/replica/internal/readback"
)

// This file finds damaged segments while the log is open. retire.go disposes of them.

// DamagedSegment is a file that could keep the log from opening, or make it lose entries.
type DamagedSegment struct {
	readback.Damage
	num     uint32
	segment *segment // nil: the file is not part of the log
}

// MetDamage reports whether Open or a read of entries has encountered corruption or a read error
// since the last call. ReadBack then finds the segment.
func (l *Log) MetDamage() bool { return l.metDamage.Swap(false) }

// ReadBack reads all segments from the disk, and returns those that are damaged. That includes
// freed segments and spares, because Open reads them too. Appends continue meanwhile. pace is
// called for the frames, and not for the unused space. The only error is that of ctx.
func (l *Log) ReadBack(ctx context.Context, pace readback.Pace) ([]DamagedSegment, error) {
	l.mu.Lock()
	segments := slices.Clone(l.segments)
	l.mu.Unlock()
	if len(segments) == 0 {
		return nil, nil
	}
	found := l.straysBefore(segments[0].num)
	c := segmentCheck{log: l}
	for _, s := range slices.Backward(segments) {
		err := c.check(ctx, s, pace)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		l.mu.Lock()
		leaving := s.leaving
		l.mu.Unlock()
		if err != nil && !leaving {
			found = append(found, DamagedSegment{Damage: readback.NewDamage(l.fs, segmentName(s.num), err), num: s.num, segment: s})
		}
	}
	return found, nil
}

// straysBefore returns the segment files that the log has already removed, but that exist again.
func (l *Log) straysBefore(first uint32) (found []DamagedSegment) {
	names, _ := l.fs.List(".") // if the directory is unreadable, the segments' own checks fail
	for _, name := range names {
		if num, ours := segmentNumber(name); ours && num < first {
			d := readback.NewDamage(l.fs, name, errors.New("it is no longer part of the log, and should not exist"))
			found = append(found, DamagedSegment{Damage: d, num: num})
		}
	}
	return found
}

// segmentCheck checks the segments from the newest to the oldest.
type segmentCheck struct {
	log   *Log
	first uint64 // the number of the first frame of the segment checked last; 0: unknown
	buf   []byte
	recs  []record
}

func (c *segmentCheck) check(ctx context.Context, s *segment, pace readback.Pace) error {
	l, following := c.log, c.first
	c.first = 0
	l.mu.Lock()
	tail := l.tail
	l.mu.Unlock()
	end := s.durable.Load() // load this first, so that the file has at least these frames

	file, err := readback.Open(l.fs, segmentName(s.num))
	if err != nil {
		return err
	}
	defer file.Close()
	switch {
	case file.SizeBytes < s.size:
		return file.CheckSize(s.size)
	case file.Replaces(s.file):
		return errors.New("another file has replaced it")
	}
	stored := &segment{num: s.num, file: file, size: s.size}
	if s.num <= tail {
		file.BeforeRead = func(n int) error { return pace(ctx, n) }
		err = c.checkFrames(stored, end, following)
	} else {
		_, c.buf, _, err = l.readFrame(stored, 0, c.buf[:cap(c.buf)]) // fails as it would in Open
	}
	if err != nil || s.num < tail {
		return err
	}
	// After a crash, Open searches the unused space for frames. It only has to be readable.
	file.BeforeRead = func(int) error { return ctx.Err() }
	_, err = io.Copy(io.Discard, io.NewSectionReader(file, end, s.size-end))
	return err
}

// checkFrames checks the frames up to the offset end. If end is unknown (0), the frames must
// continue until the frame before following.
func (c *segmentCheck) checkFrames(s *segment, end int64, following uint64) error {
	last := uint64(0)
	for off := int64(0); off == 0 || off < end || end == 0 && last+1 < following; {
		h, b, bad, err := c.log.readFrame(s, off, c.buf[:cap(c.buf)])
		if c.buf = b; err != nil {
			return err
		}
		if bad == nil {
			c.recs, bad = decodeFrame(b, h, c.recs[:0])
		}
		if bad == nil && last != 0 && h.frame != last+1 {
			bad = fmt.Errorf("frame %d follows frame %d", h.frame, last)
		}
		if bad != nil {
			return fmt.Errorf("at byte %d: %w", off, bad)
		}
		if off == 0 {
			c.first = h.frame
		}
		last, off = h.frame, off+int64(len(b))
	}
	return nil
}
