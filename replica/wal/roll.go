package wal

import "fmt"

// roll makes a spare segment the new tail. It writes the segment's first frame, which holds the
// state of every group. Older segments are then needed only for their uncompacted entries. roll
// fails unless n more bytes fit after that frame.
func (l *Log) roll(n int64) error {
	w := &l.w
	next, err := l.nextSegment()
	if err != nil {
		return err
	}
	w.groups = l.allGroups(w.groups[:0])
	var full *seal
	if w.tail != nil {
		full = l.sealOf(w.tail, w.groups)
	}
	for _, g := range w.groups {
		g.mu.Lock()
		w.heads = append(w.heads, g.state(g.next.saved, g.next.savedTerm, g.hard, g.last()))
		g.mu.Unlock()
	}
	size := frameBytes(payloadBytes(w.heads))
	if int64(size)+n > next.size {
		return fmt.Errorf("log segment %d of %d bytes is too small for the states of %d groups "+
			"and a frame of %d bytes", next.num, next.size, len(w.groups), n)
	}
	w.tail = next
	w.tail.end, w.entries = 0, 0
	if err := l.writeFrame(w.heads, size, 0); err != nil {
		return err
	}
	l.mu.Lock()
	l.tail = next.num
	if full != nil { // only now is the previous segment sealed, so its index may be written
		l.seals = append(l.seals, full)
	}
	l.prepare.Signal()
	l.mu.Unlock()
	l.publish(w.heads, 0)
	clear(w.heads)
	clear(w.groups)
	w.heads = w.heads[:0]
	w.freed = true
	return nil
}

// oldestNeeded returns the oldest segment that holds an entry of any group, or the tail if there is
// none. See Group.oldest for needed.
func (l *Log) oldestNeeded(needed bool) uint32 {
	if l.w.tail == nil {
		return 0
	}
	oldest := l.w.tail.num
	l.w.groups = l.allGroups(l.w.groups[:0])
	for _, g := range l.w.groups {
		if s, ok := g.oldest(needed); ok {
			oldest = min(oldest, s)
		}
	}
	clear(l.w.groups)
	return oldest
}

// compactionFrees reports whether writing the pending state records would free a segment.
func (l *Log) compactionFrees() bool {
	if len(l.w.dirty) == 0 || l.w.tail == nil {
		return false
	}
	oldest := l.oldestNeeded(true)
	l.mu.Lock()
	defer l.mu.Unlock()
	return oldest > l.oldest
}

// freeSegments hands the segments that no group needs any more to the preparer.
func (l *Log) freeSegments() {
	if !l.w.freed {
		return
	}
	l.w.freed = false
	oldest := l.oldestNeeded(false)
	l.mu.Lock()
	if oldest > l.oldest {
		l.oldest, l.full = oldest, nil
		l.prepare.Signal()
	}
	l.mu.Unlock()
}
