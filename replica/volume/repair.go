package volume

import (
	"errors"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// BadBlock is the error of a read that met a block which this replica cannot vouch for. The replica is
// not broken by it. RepairFrom or a Repair entry brings the right bytes.
type BadBlock = object.BadBlock

func isBad(err error) bool {
	_, bad := errors.AsType[*BadBlock](err)
	return bad
}

// RepairFrom replaces the failing blocks of an extent with those of another replica's copy that match
// their checksums. The copy has all changes up to index (ReadExtentAsOf). It is not used if the extent
// has changed since, because an older version of a block can have the same CRC.
//
// left is how many blocks are still damaged. The repair is durable on return, unless the disk is full.
// An error other than ErrUnsettled is final: this replica is broken.
func (v *Volume) RepairFrom(at ExtentAt, other []byte, index uint64) (left int, err error) {
	err = v.withExtent(at, func(e *checkedExtent) (err error) {
		if e.Changed > index {
			other = nil
		}
		left, err = v.repairByChecksum(at.ID, e, other)
		return err
	})
	if err != nil {
		return 0, err
	}
	if err := v.objects.SyncRepair(at.ID); err != nil {
		return 0, v.fail(err)
	}
	return left, nil
}

// ReadExtentAsOf is ReadExtent for another replica's RepairFrom. The bytes have all changes up to index,
// which is 0 if a resync has yet to fetch them.
func (v *Volume) ReadExtentAsOf(at ExtentAt) (data []byte, index uint64, err error) {
	v.mu.RLock()
	if !v.missing.has(at.ID, at.number()) {
		index = v.applied
	}
	v.mu.RUnlock()
	data, err = v.ReadExtent(at.ID, at.Offset)
	return data, index, err
}

func (v *Volume) repairByChecksum(id ObjectID, e *checkedExtent, other []byte) (left int, err error) {
	if e.Suspect {
		left = e.Unverified.Count()
	}
	for n := e.Failed.Seek(0, true); n < extent.Blocks && err == nil; n = e.Failed.Seek(n+1, true) {
		if len(other) >= int(n+1)*disk.BlockBytes && object.Matches(object.BlockOf(other, n), e.Sums[n]) {
			err = v.rewriteBlock(id, e, n, object.BlockOf(other, n))
		} else {
			left++
		}
	}
	return left, err
}

// reaches returns a function that reports whether a read of an extent, which gave got bytes, has
// reached a block.
func reaches(got int) func(n uint) bool {
	return func(n uint) bool { return int(n)*disk.BlockBytes < got }
}

// Confirm gives checksums to the unverified blocks of an extent, as the digest of the entry at index
// has read them. The caller has found that digest to be right. It returns false if the extent has
// changed since. An error means that this replica is broken.
func (v *Volume) Confirm(index uint64, id ObjectID, off uint64) (bool, error) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil {
		return false, err
	}
	c, x := v.comparisonAt(index), v.table.object(id)
	if c == nil || c.runs() || x == nil || !v.Consistent() {
		return false, nil
	}
	e, read := x.Find(uint32(min(off/ExtentBytes, extent.MaxCount))), c.unverified[blockAt{id, off}]
	if read == nil || e.Changed > index {
		return false, nil
	}
	v.comparison.leave(id, off, off+ExtentBytes)
	err := v.objects.Change(id, off, 0, false, func(f *object.File) error { return f.Confirm(&e, read) })
	if err != nil {
		return false, v.fail(fmt.Errorf("note checksums of object %s: %w", v.fs.Path(object.Path(id)), err))
	}
	return true, nil
}

// ImageOf returns the file whose writes go to an object, or 0 if there is none.
func (v *Volume) ImageOf(id ObjectID) FileID {
	v.mu.RLock()
	defer v.mu.RUnlock()
	switch l := v.table.layers[id]; {
	case l == nil:
		return id
	case l.file != nil:
		return l.file.id
	}
	return 0
}

// blockAt names a block of an object.
type blockAt struct {
	id  ObjectID
	off uint64
}
