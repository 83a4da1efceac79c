package volume

import (
	"cmp"
	"fmt"
	"slices"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// This file has the methods about objects that have lost data or checksums (internal/object/lost.go).

// holdsData reports whether an object must have a block that starts in bytes [from, to). It need
// not have those that a resync has yet to fetch. Called with applyMu or mu held.
func (v *Volume) holdsData(id ObjectID, from, to uint64) bool {
	x := v.table.object(id)
	for block := extent.BlocksOf(from); x != nil; {
		first, end := x.NextBefore(block, extent.BlocksOf(to))
		if first == end {
			break
		}
		if !v.missing.has(id, uint32(first/extent.Blocks)) {
			return true
		}
		block = (first/extent.Blocks + 1) * extent.Blocks
	}
	return false
}

// NoteLoss records that an object is lost or cut short, if it is. It is for the caller of a read
// that has failed with a BadBlock. An error means that this replica is broken.
func (v *Volume) NoteLoss(id ObjectID) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil || !v.Consistent() {
		return err
	}
	if err := v.objects.NoteLoss(id); err != nil {
		return v.fail(fmt.Errorf("check the length of object %s: %w", v.fs.Path(object.Path(id)), err))
	}
	return nil
}

// LostObject is an object that has lost data or checksums on this replica, and needs a repair.
type LostObject struct {
	ID     ObjectID
	Offset uint64 // bytes; nothing before it is known to be lost
}

// LostObjects returns the objects that need a repair, sorted by ID. It returns none while the
// replica is not consistent, because a later entry may yet explain what seems to be lost.
func (v *Volume) LostObjects() (lost []LostObject) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for id, offset := range v.objects.SuspectOffsets() {
		if v.consistent() && v.table.object(id) != nil {
			lost = append(lost, LostObject{id, offset})
		}
	}
	slices.SortFunc(lost, func(a, b LostObject) int { return cmp.Compare(a.ID, b.ID) })
	return lost
}

// ForgetLoss removes an object from LostObjects, after all its extents from the offset on were
// repaired or confirmed, and a checkpoint has made that durable. An error means that this replica is
// broken.
func (v *Volume) ForgetLoss(o LostObject) error {
	if err := v.objects.ForgetLoss(o.ID, o.Offset); err != nil {
		return v.fail(fmt.Errorf("remove the record of object %d from %s: %w", o.ID, v.fs.Path(object.LostDir), err))
	}
	return nil
}

// Tolerate lets reads return the unverified blocks of the extent at byte off for a while, because
// no other replica is available to confirm them. The blocks get no checksums. Those of a suspect
// object are still refused.
func (v *Volume) Tolerate(id ObjectID, off uint64) { v.objects.Tolerate(id, off) }

// EndTolerance undoes all calls of Tolerate, because another replica is available again.
func (v *Volume) EndTolerance() { v.objects.EndTolerance() }
