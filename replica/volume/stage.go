package volume

import (
	"bytes"
	"slices"
	"time"

	"trinas/replica/disk"
)

// A staged write is the data of an entry that is not in the log yet. It lies in its object's holes, where no read
// looks. Its own entry adopts it, and is then logged without the data. In every other case it is withdrawn, which
// punches the holes again. Nothing durable refers to it, so that is allowed at any time.

const (
	// minStagedFileBytes spares small files the syncs of a claim.
	minStagedFileBytes = 4 << 20
	// maxStagedBytes bounds the staged writes of a volume, whose entries stay in memory.
	maxStagedBytes = 64 << 20
	// conflictPause is how long CanStage advises against staging after an entry has touched a staged write. Such entries
	// come in series, as in a merge, and each would waste a batch.
	conflictPause = time.Second
)

// stagedWrite is an indirect write that has no entry.
type stagedWrite struct {
	IndirectWrite
	entry  []byte
	stored chan struct{} // closed once Stage no longer writes its bytes and its record

	// Guarded by indirectWrites.mu.
	abandoned bool // no entry may adopt it, and it is withdrawn before the next one is applied
	overdue   bool // WithdrawOverdue has seen it
}

// CanStage reports whether Stage would take a write now. If not, afterFirstWrite says that this is only because the
// write's object has no data yet. It never waits for the disk.
func (v *Volume) CanStage(op *Op) (now, afterFirstWrite bool) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.conflictAt) < conflictPause {
		return false, false
	}
	d, objectExists := v.planWrite(op)
	return d != nil && objectExists, d != nil && !objectExists
}

// Stage makes the data of future entries durable in their objects, and returns for how many bytes it has. It leaves out
// those that are not safe to stage, or do not fit on the disk. The entries must not change afterwards. buf is aligned,
// and has at least MaxIOBytes. Its capacity is the size of the largest request to the disk.
//
// One goroutine at a time calls Stage and WithdrawOverdue. An error means that this replica is broken.
func (v *Volume) Stage(entries [][]byte, buf []byte) (storedBytes uint64, err error) {
	stored := make(chan struct{})
	batch := v.reserve(entries, stored)
	err = v.store(batch, buf)
	close(stored)
	if err != nil {
		return 0, err
	}
	for _, w := range batch {
		if w.indirectRecord != nil {
			storedBytes += w.Bytes()
		}
	}
	isUnstored := func(w *stagedWrite) bool { return w.indirectRecord == nil }
	if !slices.ContainsFunc(batch, isUnstored) {
		return storedBytes, nil
	}
	return storedBytes, v.withdrawNow(isUnstored, "not stored") // a part of each may be on the disk
}

// reserve returns the staged writes of those entries that qualify. From now on, NoteEntries watches their blocks.
func (v *Volume) reserve(entries [][]byte, stored chan struct{}) (batch []*stagedWrite) {
	s, stagedBytes := &v.indirectWrites, 0
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.staged {
		stagedBytes += len(w.entry)
	}
	var op Op
	for _, entry := range entries {
		if stagedBytes+len(entry) > maxStagedBytes || op.Decode(entry) != nil {
			continue
		}
		if d, objectExists := v.planWrite(&op); d != nil && objectExists {
			w := &stagedWrite{IndirectWrite: *d, entry: entry, stored: stored}
			s.staged, batch, stagedBytes = append(s.staged, w), append(batch, w), stagedBytes+len(entry)
		}
	}
	return batch
}

// planWrite returns nil unless a write may be staged once its object exists. DESIGN.md has the reason for each
// condition. It needs indirectWrites.mu.
func (v *Volume) planWrite(op *Op) (d *IndirectWrite, objectExists bool) {
	s, r := &v.indirectWrites, footprint{file: op.File, off: op.Offset, end: op.end()}
	if op.Kind != Write || op.Bad || op.Fill != nil || len(op.Data) < minIndirectBytes || (r.off|r.end)%disk.BlockBytes != 0 ||
		s.paused > 0 || !s.isUndisturbed(r) {
		return nil, false
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	in := v.target(op)
	if in == nil || in.size < minStagedFileBytes || !v.consistent() {
		return nil, false
	}
	id, x := in.object(), in.blocks()
	if x.AnyAllocated(r.off, r.end) || s.freed[id] != 0 || slices.ContainsFunc(v.digests, (*comparison).runs) {
		return nil, false
	}
	pieces, dataBytes := cut(nil, in, op.Offset, op.Data), uint64(0)
	for _, p := range pieces {
		if dataBytes += p.end - p.off; p.hole {
			return nil, false
		}
	}
	if dataBytes < minIndirectBytes*uint64(max(len(pieces), 1)) {
		return nil, false
	}
	return &IndirectWrite{footprint: r, object: id, pieces: pieces}, x.Blocks > 0
}

// adopt returns the indirect write of a new entry, if that is staged. It abandons the other staged writes that the entry
// touches. It needs mu.
func (s *indirectWrites) adopt(e Entry, r footprint) *IndirectWrite {
	for i, w := range s.staged {
		switch {
		case w.abandoned || !w.meets(r):
		case e.Index > s.passed && w.isStored() && bytes.Equal(w.entry, e.Data):
			d := w.IndirectWrite // a copy, so that the entry's memory is not kept
			d.index, d.until = e.Index, e.Index
			s.keepClaims(&d, e.Index)
			s.staged = slices.Delete(s.staged, i, i+1)
			return &d // staged writes do not overlap, so it touches no other
		default:
			w.abandoned, s.conflictAt = true, time.Now()
		}
	}
	return nil
}

func (w *stagedWrite) isStored() bool {
	select {
	case <-w.stored:
		return w.indirectRecord != nil
	default:
		return false
	}
}

// abandonStaged needs mu.
func (s *indirectWrites) abandonStaged() {
	for _, w := range s.staged {
		w.abandoned = true
	}
}

// WithdrawOverdue withdraws the writes that were already staged at the previous call, and reports whether others are
// left. Without it, a write that is never proposed would keep its space. Errors as with Stage.
func (v *Volume) WithdrawOverdue() (othersLeft bool, err error) {
	s, anyOverdue := &v.indirectWrites, false
	s.mu.Lock()
	for _, w := range s.staged {
		anyOverdue, othersLeft = anyOverdue || w.overdue, othersLeft || !w.overdue
		w.abandoned, w.overdue = w.abandoned || w.overdue, true
	}
	s.mu.Unlock()
	if anyOverdue {
		err = v.withdrawNow(isAbandoned, "no entry")
	}
	return othersLeft, err
}

func isAbandoned(w *stagedWrite) bool { return w.abandoned }

// withdrawNow is withdrawStaged for a caller that does not hold applyMu.
func (v *Volume) withdrawNow(isDue func(*stagedWrite) bool, reason string) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.withdrawStaged(isDue, reason); err != nil {
		return v.fail(err)
	}
	return nil
}

// withdrawStaged frees the staged writes that are due. It waits for those that are still being stored. Each stays listed
// until its bytes are gone, which keeps other writes from being staged there. It needs applyMu.
func (v *Volume) withdrawStaged(isDue func(*stagedWrite) bool, reason string) error {
	s := &v.indirectWrites
	var due []*stagedWrite
	s.mu.Lock()
	for _, w := range s.staged {
		if isDue(w) {
			w.abandoned, due = true, append(due, w)
		}
	}
	s.mu.Unlock()
	for _, w := range due {
		<-w.stored
		if err := v.abortIndirect(&w.IndirectWrite); err != nil {
			return err
		}
		s.mu.Lock()
		s.keepClaims(&w.IndirectWrite, v.applied+1) // only a later checkpoint is sure to sync the punch
		s.staged = slices.DeleteFunc(s.staged, func(other *stagedWrite) bool { return other == w })
		s.mu.Unlock()
	}
	if len(due) > 0 { // TestMixed looks for this
		v.opt.Log.With("volume", v.Info().Name).Debug("staged writes are withdrawn", "withdrawn", len(due), "reason", reason)
	}
	return nil
}
