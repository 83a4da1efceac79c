package disk

import "math"

// SetZFSReplay lets crashes lose synced data and extend files, as the replay of ZFS's intent log does. Like
// the real disk on ZFS, the files then follow the rule that prevents the loss (zfsfile.go). It applies to
// the files that are opened from now on. Space reports ZFS's default record size.
func (m *Mem) SetZFSReplay(on bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.zfsReplay = on
}

// zfsRecordBytes is ZFS's default record size.
const zfsRecordBytes = 128 << 10

// intentLog models which writes of a file ZFS's replay would skip. It assumes the worst case: all writes
// are logged as pointers, as with logbias=throughput, and no transaction group is committed before the
// crash. A nil intentLog does nothing.
type intentLog struct {
	// Both are by record.
	unsynced map[int64]*loggedRecord // the records that were written since the last sync
	skipped  map[int64][]span        // synced bytes that a crash turns into zeros

	// The replay of a write within the file writes its whole record, and so can extend the file.
	unsyncedEnd, replayedEnd int64
}

type loggedRecord struct {
	freed     []span // after the record's first write
	rewritten []span // after they were freed
}

func newIntentLog() *intentLog {
	return &intentLog{unsynced: map[int64]*loggedRecord{}, skipped: map[int64][]span{}}
}

// write logs a write to a file that had sizeBytes before.
func (l *intentLog) write(s span, sizeBytes int64) {
	if l == nil {
		return
	}
	for num := s.off / zfsRecordBytes; num*zfsRecordBytes < s.end; num++ {
		if l.unsynced[num] == nil {
			l.unsynced[num] = &loggedRecord{}
			if s.end <= sizeBytes {
				l.unsyncedEnd = max(l.unsyncedEnd, (num+1)*zfsRecordBytes)
			}
		}
		r := l.unsynced[num]
		for _, freed := range r.freed {
			r.rewritten = appendOverlap(r.rewritten, s, freed)
		}
	}
}

func (l *intentLog) free(s span) {
	if l == nil {
		return
	}
	for num, r := range l.unsynced {
		r.freed = appendOverlap(r.freed, s, span{num * zfsRecordBytes, (num + 1) * zfsRecordBytes})
	}
}

func (l *intentLog) truncate(sizeBytes int64) {
	if l != nil {
		l.free(span{sizeBytes, math.MaxInt64})
		l.unsyncedEnd = 0
	}
}

// sync logs each written record as a whole, which also replaces what was skipped in it before.
func (l *intentLog) sync() {
	if l == nil {
		return
	}
	for num, r := range l.unsynced {
		l.skipped[num] = r.rewritten
	}
	clear(l.unsynced)
	l.replayedEnd = l.unsyncedEnd
}

// replay zeroes the skipped bytes of a file after a crash, and extends it.
func (l *intentLog) replay(n *node) {
	if l == nil {
		return
	}
	for _, spans := range l.skipped {
		for _, s := range spans {
			for b := s.off / BlockBytes; b*BlockBytes < s.end; b++ {
				if n.blocks[b] != nil {
					own := *n.blocks[b]
					clear(own[max(s.off-b*BlockBytes, 0):min(s.end-b*BlockBytes, BlockBytes)])
					n.blocks[b] = &own
				}
			}
		}
	}
	n.size = max(n.size, l.replayedEnd)
	*l = *newIntentLog()
}

// appendOverlap appends the bytes that a and b have in common, if there are any.
func appendOverlap(spans []span, a, b span) []span {
	if both := (span{max(a.off, b.off), min(a.end, b.end)}); both.off < both.end {
		return append(spans, both)
	}
	return spans
}
