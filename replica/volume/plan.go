package volume

import (
	"slices"
	"sync"

	"trinas/replica/disk"
)

// A large write into holes need not go to the disk twice. As an indirect write, its data is made
// durable in its object before the entry is logged, and the log holds only a record of it. Each
// replica decides that for itself, entry by entry. Raft's entries and messages do not change
// (DESIGN.md, Indirect writes).
//
//	Plan            decides, without I/O                            plan.go
//	Store           writes and syncs the data, returns the record   indirectwrite.go
//	Apply           updates the table and the checksums             indirectapply.go
//	ResolveEntry    rebuilds the entry for a lagging replica        indirectrecord.go
//	RecoverIntents  at a start, frees data that has no record       intents.go

// An indirect write costs one more sync than the log alone, including the file system's journal.
// These limits say when that pays off.
const (
	minIndirectBytes = 256 << 10 // in one run, on average
	streamBytes      = 512 << 10 // of such writes wait to be applied
	claimedBytes     = 4 << 20   // the object holds already. So it exists, and small files need no claim
)

// longRunBytes replaces minIndirectBytes on a disk with a slow flush, because each run takes two flushes.
// The runs of a copy share them (copytarget.go).
const longRunBytes = MaxIOBytes

// SetSlowFlush says whether the volume's disk takes milliseconds for a flush, during which it serves no
// other request. Scattered writes then go through the log and the page cache, where they share flushes.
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
	large    bool // a write that could be written indirectly, by its size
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
			return footprint{index: e.Index, file: op.File, off: op.Offset, end: op.end(), large: len(op.Data) >= minIndirectBytes && !op.Bad}
		}
	case touches == touchesAllIfResizing:
		if op.Decode(e.Data) == nil && op.Set.Size == nil {
			return footprint{index: e.Index}
		}
	}
	return footprint{index: e.Index, all: true}
}

// indirectWrites tracks the entries that are in the log, but not yet in the table.
type indirectWrites struct {
	mu      sync.Mutex // taken before Volume.mu; not held across I/O
	op      Op         // the buffer for decoding
	paused  int
	passed  uint64      // Apply is done with entries up to here, also on the disk
	barrier uint64      // entries up to here may touch any data
	ahead   []footprint // those of the entries after passed and barrier
	last    uint64      // of the log

	copyTarget copyTarget

	waiting []*IndirectWrite // not applied, by index
	cut     []*IndirectWrite // whose entries the log has replaced
	applied []footprint      // of indirect entries that the log may not know to be committed

	// freed has, for each object, the last entry that has freed blocks and that no checkpoint covers. A
	// replay would free them again, and so destroy the only copy of an indirect write there.
	freed map[ObjectID]uint64
}

// Plan must get all entries before the log does, in the log's order. They replace the earlier ones from their
// first index on. If wanted returns true, it returns the indirect writes to store before the entries are
// logged. It never waits for the disk.
func (v *Volume) Plan(entries []Entry, wanted func() bool) (planned []*IndirectWrite) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		s.makePlace(e.Index)
		r := footprintOf(e, &s.op)
		if r.off < r.end && s.op.Kind == Write {
			v.prefetchPlanned(&s.op, e.Index, s.passed)
		}
		if r.large {
			v.noteLargeWrite(r)
		}
		if r.large && s.isInUndisturbedStream(r) && (!v.slowFlush.Load() || v.BatchesCopy() || s.isInLongRun(r)) && wanted() {
			if d := v.planWrite(e, r); d != nil {
				s.waiting, planned = append(s.waiting, d), append(planned, d)
			}
		}
		if s.ahead = append(s.ahead, r); r.all || len(s.ahead) > maxAhead {
			s.barrier, s.ahead = e.Index, nil
		}
	}
	s.op.Data, s.op.Fill = nil, nil
	return planned
}

// makePlace records that the log now ends with a new entry.
func (s *indirectWrites) makePlace(index uint64) {
	switch {
	case index > s.last+1: // after a resync
		s.barrier, s.ahead = index-1, nil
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

// isInUndisturbedStream reports whether the entries before a write leave its blocks unchanged, and
// whether enough of them are large.
func (s *indirectWrites) isInUndisturbedStream(r footprint) bool {
	if s.paused > 0 || s.barrier > s.passed || r.index <= s.passed || slices.ContainsFunc(s.cut, func(d *IndirectWrite) bool { return d.meets(r) }) {
		return false
	}
	return !slices.ContainsFunc(s.ahead, r.meets) && s.streamWith(r) >= streamBytes
}

// streamWith returns the bytes of a write and of the large ones ahead of it.
func (s *indirectWrites) streamWith(r footprint) uint64 {
	bytes := r.end - r.off
	for _, other := range s.ahead {
		if other.large {
			bytes += other.end - other.off
		}
	}
	return bytes
}

// isInLongRun reports whether a write and the large ones ahead of it cover longRunBytes without a gap.
func (s *indirectWrites) isInLongRun(r footprint) bool {
	for grown := true; grown && r.end-r.off < longRunBytes; {
		grown = false
		for _, other := range s.ahead {
			if other.large && other.file == r.file && (other.end == r.off || other.off == r.end) {
				r.off, r.end, grown = min(r.off, other.off), max(r.end, other.end), true
			}
		}
	}
	return r.end-r.off >= longRunBytes
}

// planWrite checks the write that was just decoded against the table.
func (v *Volume) planWrite(e Entry, r footprint) *IndirectWrite {
	s, op := &v.indirectWrites, &v.indirectWrites.op
	v.mu.RLock()
	defer v.mu.RUnlock()
	in := v.target(op)
	if in == nil || !v.consistent() || op.Fill != nil || r.off%disk.BlockBytes != 0 || r.end%disk.BlockBytes != 0 {
		return nil
	}
	id, x := in.object(), in.blocks()
	if x.Blocks*disk.BlockBytes < claimedBytes || x.AnyAllocated(r.off, r.end) || s.freed[id] != 0 ||
		slices.ContainsFunc(v.digests, (*comparison).runs) {
		return nil
	}
	pieces, bytes := cut(nil, in, op.Offset, op.Data), uint64(0)
	for _, p := range pieces {
		if bytes += p.end - p.off; p.hole {
			return nil
		}
	}
	if bytes < minIndirectBytes*uint64(max(len(pieces), 1)) {
		return nil
	}
	return &IndirectWrite{footprint: r, until: r.index, object: id, pieces: pieces, entry: e.Data}
}

// target returns the file that a write would change if it were applied now, or nil.
func (v *Volume) target(op *Op) *inode {
	in, e := v.table.find(op.File, op.Gen)
	if e != OK || in.admits(op) != OK || v.replyCache.get(op.ID) != nil {
		return nil
	}
	return in
}

// PauseIndirectWrites prevents new indirect writes until resume is called. None is left once the entry last
// is applied.
func (v *Volume) PauseIndirectWrites() (last uint64, resume func()) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused++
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
