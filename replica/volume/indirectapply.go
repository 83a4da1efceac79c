package volume

import (
	"errors"
	"fmt"
	"slices"

	"trinas/replica/volume/internal/extent"
)

// This file ends an indirect write: either its entry is applied, or its bytes are withdrawn.

// RequiredCommit tells the caller of Apply which commit index the log must have made durable before the next
// entry, or 0 if saved is enough. Once the bytes of an indirect entry are overwritten, it can no longer be
// sent to another replica. A replica that restarted without knowing that it is committed could neither send
// nor apply it as the primary.
func (v *Volume) RequiredCommit(e Entry, saved func() uint64) (commit uint64) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	own := len(s.waiting) > 0 && s.waiting[0].index == e.Index
	if !own && len(s.applied) == 0 {
		return 0
	}
	known := saved()
	s.applied = slices.DeleteFunc(s.applied, func(r footprint) bool { return r.index <= known })
	var op Op
	r := footprintOf(e, &op)
	if own && e.Index > known && v.target(&op) == nil {
		return e.Index
	}
	for _, earlier := range s.applied {
		if earlier.meets(r) {
			commit = earlier.index
		}
	}
	return commit
}

// LastIndirectEntry is RequiredCommit for a resync.
func (v *Volume) LastIndirectEntry() (index uint64) {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.applied); n > 0 {
		index = s.applied[n-1].index
	}
	return index
}

// withdrawCut is called before an entry is applied. That entry is then durable in the log, so no crash can
// bring back an indirect entry that it has replaced.
func (v *Volume) withdrawCut(index uint64) error {
	s := &v.indirectWrites
	s.mu.Lock()
	due := slices.DeleteFunc(slices.Clone(s.cut), func(d *IndirectWrite) bool { return d.until > index })
	s.mu.Unlock()
	for _, d := range due {
		if err := v.abortIndirect(d); err != nil {
			return err
		}
		s.mu.Lock()
		s.cut = slices.DeleteFunc(s.cut, func(other *IndirectWrite) bool { return other == d })
		s.mu.Unlock()
	}
	return nil
}

// withdrawAll is called once the checkpoint of a resync is durable, which makes the earlier log obsolete.
func (v *Volume) withdrawAll() error {
	s := &v.indirectWrites
	s.mu.Lock()
	due := slices.Concat(s.waiting, s.cut)
	s.waiting, s.cut = nil, nil
	s.mu.Unlock()
	for _, d := range due {
		if err := v.abortIndirect(d); err != nil {
			return err
		}
	}
	return nil
}

func (v *Volume) abortIndirect(d *IndirectWrite) error {
	return v.clearHoles(d.object, d.off, d.end, &extent.Map{})
}

// takeIndirectWrite returns the indirect write of the entry that Apply has decoded, if it has one and the
// write succeeds. Otherwise it withdraws the stored bytes.
func (v *Volume) takeIndirectWrite(e Entry, op *Op) (*IndirectWrite, error) {
	var d *IndirectWrite
	s := &v.indirectWrites
	s.mu.Lock()
	if len(s.waiting) > 0 && s.waiting[0].index == e.Index {
		d, s.waiting[0], s.waiting = s.waiting[0], nil, s.waiting[1:]
		s.applied = append(s.applied, d.footprint)
	}
	s.mu.Unlock()
	switch {
	case d == nil && IsIndirectEntry(e.Data):
		return nil, errors.New("it is a receipt for bytes of which nothing is known")
	case d == nil:
		return nil, nil
	}
	in := v.target(op)
	if in == nil {
		s.noteFreed(d.object)
		return nil, v.abortIndirect(d)
	}
	if in.object() != d.object {
		return nil, fmt.Errorf("its bytes are in object %d, and the file is written to %d", d.object, in.object())
	}
	return d, nil
}

// adoptIndirectSums is writeObject for bytes that are already stored. It does not read them, because during a
// replay they may be newer, or gone.
func (v *Volume) adoptIndirectSums(d *IndirectWrite) error {
	return v.objects.AdoptSums(d.object, d.off, d.end, func(block uint64) uint32 { return d.indirectRecord.sum(block) })
}

// hide removes the unapplied indirect writes from p, which was read from an object at off while Apply was
// blocked.
func (s *indirectWrites) hide(id ObjectID, p []byte, off uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	unapplied := slices.Concat(s.waiting, s.cut)
	for _, w := range s.staged {
		unapplied = append(unapplied, &w.IndirectWrite)
	}
	for _, d := range unapplied {
		if from, to := max(off, d.off), min(off+uint64(len(p)), d.end); d.object == id && from < to {
			clear(p[from-off : to-off])
		}
	}
}
