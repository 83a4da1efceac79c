package volume

import (
	"slices"
	"sync"
	"time"
)

// A large write into holes need not go to the disk twice. As an indirect write, its data is made
// durable in its object before its entry exists, and the log holds only a record of it. That may
// succeed on one replica and fail on another. Raft's entries and messages do not change
// (DESIGN.md, Indirect writes).
//
//	Stage           writes and syncs the data                       stage.go, indirectwrite.go
//	NoteEntries     lets an entry adopt it, without I/O             plan.go
//	Apply           updates the table and the checksums             indirectapply.go
//	ResolveEntry    rebuilds the entry for a lagging replica        indirectrecord.go
//	RecoverIntents  at a start, frees data that has no record       intents.go

// minIndirectBytes is what the runs of an indirect write must have on average, because each is a request to the disk.
const minIndirectBytes = 256 << 10

// SetSlowFlush says whether the volume's disk takes milliseconds for a flush, during which it serves no
// other request. Writes then share flushes where they can.
func (v *Volume) SetSlowFlush(slow bool) { v.slowFlush.Store(slow) }

// maxAhead limits the entries that are examined for each indirect write.
const maxAhead = 4096

// Entry is an entry of the volume's log. Data is nil unless it holds an operation.
type Entry struct {
	Index uint64
	Data  []byte
}

// footprint is the bytes that an entry may change or read.
type footprint struct {
	index    uint64
	all      bool // of any object; else:
	file     FileID
	off, end uint64
}

func (r footprint) meets(other footprint) bool {
	return r.all || other.all || r.file == other.file && r.off < other.end && other.off < r.end
}

// footprintOf returns an entry's footprint. If the entry is a write, it leaves that decoded in op.
func footprintOf(e Entry, op *Op) footprint {
	kind := PeekKind(e.Data)
	switch touches := kinds[kind].touches; {
	case kind == 0 || touches == touchesNoData:
		return footprint{index: e.Index}
	case touches == touchesRange:
		if op.decodeEntry(e.Data) == nil {
			return footprint{index: e.Index, file: op.File, off: op.Offset, end: op.end()}
		}
	case touches == touchesAllIfResizing:
		if op.Decode(e.Data) == nil && op.Set.Size == nil {
			return footprint{index: e.Index}
		}
	}
	return footprint{index: e.Index, all: true}
}

// indirectWrites tracks the entries that are in the log but not yet in the table, and the writes that are staged.
type indirectWrites struct {
	mu      sync.Mutex // taken before Volume.mu; not held across I/O
	op      Op         // the buffer for decoding
	paused  int
	passed  uint64      // Apply is done with entries up to here, also on the disk
	barrier uint64      // entries up to here may touch any data
	ahead   []footprint // those of the entries after passed and barrier
	last    uint64      // of the log

	staged     []*stagedWrite // they never overlap
	conflictAt time.Time      // when an entry last touched one that it could not adopt

	waiting []*IndirectWrite // not applied, by index
	cut     []*IndirectWrite // whose entries the log has replaced
	applied []footprint      // of indirect entries that the log may not know to be committed

	// freed has, for each object, the last entry that has freed blocks and that no checkpoint covers. A
	// replay would free them again, and so destroy the only copy of an indirect write there.
	freed map[ObjectID]uint64
	// claimedUntil has, for each claim, the entry that a checkpoint must hold before the claim may end.
	claimedUntil map[writeIntent]uint64
}

// NoteEntries must get all entries before the log does, in the log's order. They replace the earlier ones from
// their first index on. It returns the indirect writes of those whose data is staged. It never waits for the disk.
func (v *Volume) NoteEntries(entries []Entry) (adopted []*IndirectWrite) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		s.makePlace(e.Index)
		r := footprintOf(e, &s.op)
		if r.off < r.end && s.op.Kind == Write {
			v.prefetchPlanned(&s.op, e.Index, s.passed)
		}
		if d := s.adopt(e, r); d != nil {
			s.waiting, adopted = append(s.waiting, d), append(adopted, d)
		}
		if s.ahead = append(s.ahead, r); r.all || len(s.ahead) > maxAhead {
			s.barrier, s.ahead = e.Index, nil
		}
	}
	s.op.Data, s.op.Fill = nil, nil
	return adopted
}

// makePlace records that the log now ends with a new entry.
func (s *indirectWrites) makePlace(index uint64) {
	switch {
	case index > s.last+1: // after a resync
		s.barrier, s.ahead = index-1, nil
		s.abandonStaged()
	case index <= s.last:
		s.barrier = min(s.barrier, index-1)
		s.ahead = slices.DeleteFunc(s.ahead, func(r footprint) bool { return r.index >= index })
		if i := slices.IndexFunc(s.waiting, func(d *IndirectWrite) bool { return d.index >= index }); i >= 0 {
			s.cut = append(s.cut, s.waiting[i:]...)
			s.waiting = slices.Delete(s.waiting, i, len(s.waiting))
		}
		for _, d := range s.cut {
			d.until = min(d.until, index)
		}
	}
	s.last = index
}

// isUndisturbed reports whether a write's blocks are left alone by the unapplied entries, and by the other indirect
// writes that have yet to end. It needs mu.
func (s *indirectWrites) isUndisturbed(r footprint) bool {
	return s.barrier <= s.passed && !slices.ContainsFunc(s.ahead, r.meets) &&
		!slices.ContainsFunc(s.cut, func(d *IndirectWrite) bool { return d.meets(r) }) &&
		!slices.ContainsFunc(s.staged, func(w *stagedWrite) bool { return w.meets(r) })
}

// target returns the file that a write would change if it were applied now, or nil.
func (v *Volume) target(op *Op) *inode {
	in, e := v.table.find(op.File, op.Gen)
	if e != OK || in.admits(op) != OK || v.replyCache.get(op.ID) != nil {
		return nil
	}
	return in
}

// PauseIndirectWrites prevents new indirect writes until resume is called. No entry has one left once the
// entry last is applied.
func (v *Volume) PauseIndirectWrites() (last uint64, resume func()) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused++
	s.abandonStaged()
	for _, d := range slices.Concat(s.waiting, s.cut) {
		last = max(last, d.until)
	}
	return last, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.paused--
	}
}

// noteFreed records that Apply's entry punches or truncates an object, even if the object does not exist.
func (s *indirectWrites) noteFreed(id ObjectID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freed[id] = s.passed + 1
}

// pass records that Apply has finished an entry.
func (s *indirectWrites) pass(index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.passed = index
	for len(s.ahead) > 0 && s.ahead[0].index <= index {
		s.ahead = s.ahead[1:]
	}
}
