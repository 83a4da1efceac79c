package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sort"

	"trinas/replica/internal/readback"
)

// A damaged segment is not rewritten. It is retired: the writer moves on to a later segment, the
// groups compact their entries in it, and the preparer removes it together with all older ones. A
// damaged spare is removed, and another one is prepared.

// Retire works towards the removal of a damaged segment, and reports whether it is gone. The caller
// repeats it until then. In between, it compacts each group in compactTo up to the given index.
func (l *Log) Retire(d DamagedSegment) (gone bool, compactTo map[uint64]uint64, err error) {
	if d.segment == nil {
		err := l.removeSegmentFile(d.num)
		if err == nil {
			err = l.fs.SyncDir(".")
		}
		return err == nil, nil, err
	}
	l.mu.Lock()
	there := slices.Contains(l.segments, d.segment)
	inUse, isTail := d.num <= l.tail, d.num == l.tail
	d.segment.retired = true
	l.prepare.Signal()
	gone, err = !there && (inUse || l.spares() > 0), l.err // a spare counts as gone once it is replaced
	l.mu.Unlock()
	if !there || !inUse || err != nil {
		return gone && err == nil, nil, err
	}
	compactTo = map[uint64]uint64{}
	for i, g := range l.allGroups(nil) {
		if i == 0 && isTail {
			g.Probe() // the writer leaves the segment with its next frame
		}
		if index, ok := g.lastNeededIn(d.num); ok {
			compactTo[g.id] = index
		}
	}
	return false, compactTo, nil
}

// lastNeededIn returns the group's last entry in the segments up to num, unless it is compacted.
func (g *Group) lastNeededIn(num uint32) (index uint64, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	index = g.first - 1 + uint64(sort.Search(len(g.refs), func(i int) bool { return g.refs[i].segment > num }))
	return index, index > g.base
}

// leavesTail reports whether the writer should roll early, because the tail is retired. It returns
// false if there is no spare, because appends would then wait for free space.
func (l *Log) leavesTail() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.tail.retired && l.spares() > 0
}

// hasRetiredFreed reports whether a freed segment is retired. l.mu is held.
func (l *Log) hasRetiredFreed() bool {
	return slices.ContainsFunc(l.segments[:l.freed()], func(s *segment) bool { return s.retired })
}

// hasRetiredSpare reports whether a spare that the writer has not taken is retired. l.mu is held.
func (l *Log) hasRetiredSpare() bool {
	spares := l.segments[len(l.segments)-l.spares():]
	return slices.ContainsFunc(spares, func(s *segment) bool { return s.retired && !s.taken })
}

// dropLastSpare removes the spare with the highest number, which leaves no gap. The caller holds
// l.mu, which is released during the I/O.
func (l *Log) dropLastSpare() {
	s := l.segments[len(l.segments)-1]
	s.leaving, l.segments = true, l.segments[:len(l.segments)-1]
	l.background(func() error {
		if err := errors.Join(l.removeSegmentFile(s.num), s.file.Close(), l.fs.SyncDir(".")); err != nil {
			return fmt.Errorf("remove the damaged log segment %d: %w", s.num, err)
		}
		return nil
	})
}

// removeSegmentFile succeeds too if the file is already missing.
func (l *Log) removeSegmentFile(num uint32) error {
	if err := l.fs.Remove(segmentName(num)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// isLost reports whether a segment's file was removed, truncated or replaced. It must not be
// recycled then, because the next Open would not find the frames that are written to it.
func (l *Log) isLost(s *segment) bool {
	file, err := readback.Open(l.fs, segmentName(s.num))
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer file.Close()
	return file.SizeBytes < s.size || file.Replaces(s.file)
}
