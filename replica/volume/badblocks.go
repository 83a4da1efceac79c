package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// This file has the methods about failing blocks that a repair has left behind, because no reachable
// replica had their bytes (DESIGN.md, Bad blocks). badranges.go says where they show.

// ExtentAt names an extent of an object.
type ExtentAt struct {
	ID     ObjectID
	Offset uint64 // bytes, a multiple of ExtentBytes
}

// ExtentOf returns the extent that has a bad block.
func ExtentOf(bad *BadBlock) ExtentAt { return ExtentAt{bad.File, bad.Offset - bad.Offset%ExtentBytes} }

// IsRecorded reports whether a bad block is among those that wait for a repair.
func (v *Volume) IsRecorded(bad *BadBlock) bool { return v.objects.IsBad(bad.File, bad.Offset) }

// BadExtents returns the extents with blocks that wait for a repair, ascending. It returns none while
// the replica is not consistent, because a later entry may yet replace those blocks.
func (v *Volume) BadExtents() (extents []ExtentAt) {
	if !v.Consistent() {
		return nil
	}
	v.objects.EachBad(func(id ObjectID, off uint64, _ bool) {
		if at := (ExtentAt{id, off - off%ExtentBytes}); len(extents) == 0 || extents[len(extents)-1] != at {
			extents = append(extents, at)
		}
	})
	return extents
}

// diskWorks reports whether the disk still reads other files of the volume. If not, a read error is
// no bad sector, and must not reach a guest as one: the disk may be back in a moment.
func (v *Volume) diskWorks() bool {
	for _, name := range [...]string{CheckpointFile, object.SumsMark} {
		if file, err := v.fs.Open(name, disk.ReadOnly); err == nil {
			_, err = file.ReadStored(disk.AlignedBytes(disk.BlockBytes), 0)
			if _ = file.Close(); err == nil || errors.Is(err, io.EOF) { // nothing was written to it
				return true
			}
		}
	}
	return v.opt.Rescue != nil // those files may be the damaged ones
}

// checkedExtent is an extent with its bytes and the state of its blocks.
type checkedExtent struct {
	extent.Extent
	object.ExtentCheck
	data []byte
}

// withExtent calls do for an extent while Apply is kept out. An extent that the table does not have is
// empty. An error other than ErrUnsettled means that this replica is broken.
func (v *Volume) withExtent(at ExtentAt, do func(*checkedExtent) error) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil {
		return err
	}
	if !v.Consistent() {
		return ErrUnsettled // a resync has begun, and may be writing the same blocks
	}
	buf := directBuffers.Get().(*[]byte)
	defer directBuffers.Put(buf)
	e := &checkedExtent{data: (*buf)[:ExtentBytes]}
	e.Num = at.number()
	if x := v.table.object(at.ID); x != nil && at.Offset%ExtentBytes == 0 && at.Offset < MaxFileBytes {
		e.Extent = x.Find(e.Num)
	}
	v.comparison.leave(at.ID, at.Offset, at.Offset+ExtentBytes)
	err := v.checkExtent(at.ID, e)
	if err == nil {
		err = do(e)
	}
	if err != nil {
		return v.fail(fmt.Errorf("repair object %s: %w", v.fs.Path(object.Path(at.ID)), err))
	}
	return nil
}

// checkExtent reads and classifies the blocks of e. Called with applyMu held.
func (v *Volume) checkExtent(id ObjectID, e *checkedExtent) error {
	if e.Blocks == 0 {
		return nil
	}
	if err := errors.Join(v.objects.ReopenLost(id), v.objects.NoteLoss(id)); err != nil {
		return err
	}
	got, _, err := v.objects.ReadAt(id, e.data, int64(e.Offset()), false, nil)
	if err == nil {
		e.ExtentCheck, err = v.objects.CheckExtent(id, e.Num, e.data, e.Bits, reaches(got))
	}
	return err
}

// rewriteBlock writes block n of an extent. Called with applyMu held.
func (v *Volume) rewriteBlock(id ObjectID, e *checkedExtent, n uint, block []byte) error {
	off := e.Offset() + uint64(n)*disk.BlockBytes
	return v.objects.Change(id, off, disk.BlockBytes, true, func(f *object.File) error {
		_, err := f.WriteAt(block, int64(off))
		return err
	})
}

// Recheck looks at the extent that has byte off of an object, after an attempt to repair it. It records
// the blocks that still fail. With final, they count as unrepairable from now on (BadRanges). passes
// reports that the block at off has a matching checksum, or no longer exists. Errors as with
// RepairFrom.
func (v *Volume) Recheck(id ObjectID, off uint64, final bool) (passes bool, err error) {
	err = v.withExtent(ExtentAt{id, off - off%ExtentBytes}, func(e *checkedExtent) error {
		n := uint(off % ExtentBytes / disk.BlockBytes)
		passes = !e.Failed.Has(n) && !e.Unverified.Has(n)
		return v.objects.SetBad(id, uint32(off/ExtentBytes), e.Failed, final)
	})
	return passes, err
}

// PartialRepair is the outcome of a vote that could not decide all blocks of an extent.
type PartialRepair struct {
	At      ExtentAt
	Index   uint64 // of the entry at which the replicas were compared
	Data    []byte // the whole extent
	Unknown []byte // one bit for each undecided block, lowest first; Data means nothing there
	Rewrite bool   // blocks that differ from Data may be overwritten
}

// RepairPartly brings the decided blocks of an extent to this replica, and records the undecided ones
// that fail here. A Repair entry cannot do that, because it replaces a whole extent. Nothing happens
// if the extent has changed since the vote.
//
// settled reports that each block now either is right or is known to be bad. That is durable on
// return, unless the disk is full. Errors as with RepairFrom.
func (v *Volume) RepairPartly(r PartialRepair) (settled bool, err error) {
	if len(r.Data) != ExtentBytes || len(r.Unknown) != extent.BitmapBytes {
		return false, nil
	}
	err = v.withExtent(r.At, func(e *checkedExtent) (err error) {
		if e.Blocks > 0 && e.Changed <= r.Index && r.Index <= v.applied {
			settled, err = v.repairPartly(e, &r)
		}
		return err
	})
	if err != nil {
		return false, err
	}
	if err := v.objects.SyncRepair(r.At.ID); err != nil {
		return false, v.fail(err)
	}
	return settled, nil
}

// repairPartly is the part of RepairPartly that Apply waits for.
func (v *Volume) repairPartly(e *checkedExtent, r *PartialRepair) (settled bool, err error) {
	id, unknown := r.At.ID, extent.ReadBitmap(&wire.Decoder{Data: r.Unknown})
	if err := v.objects.SetBad(id, e.Num, e.Failed.Intersect(unknown), true); err != nil {
		return false, err
	}
	var sums [extent.Blocks]uint32 // for the blocks that have none
	settled = true
	for n := e.Bits.Seek(0, true); n < extent.Blocks && err == nil; n = e.Bits.Seek(n+1, true) {
		own, right := object.BlockOf(e.data, n), object.BlockOf(r.Data, n)
		switch {
		case unknown.Has(n) && v.objects.IsBad(id, e.Offset()+uint64(n)*disk.BlockBytes):
			sums[n] = object.FailingSum(own)
		case unknown.Has(n): // its copies differ, or there are too many records
			settled = false
		case bytes.Equal(own, right) && !e.Failed.Has(n):
			sums[n] = v.objects.SumOf(own)
		case r.Rewrite:
			err = v.rewriteBlock(id, e, n, right)
		default:
			settled = false
		}
	}
	if err != nil {
		return false, err
	}
	return settled, v.objects.Change(id, e.Offset(), 0, true, func(f *object.File) error {
		// Once the object reaches its blocks, it no longer counts as lost.
		return errors.Join(f.Confirm(&e.Extent, &sums), f.Cover(int64(e.End())))
	})
}

// MergePast returns the step that takes a merge past a bad block, which GCSteps has met. A Merge would
// give the damaged bytes valid checksums. So the step is a LocalMerge with the stored checksums: each
// replica moves its own copy, and the block continues to fail where it did. If the block is in a file's
// top layer, the step freezes that layer first.
//
// It returns nil if there is no such step now. Errors as with GCSteps.
func (v *Volume) MergePast(bad *BadBlock) (op *Op, err error) {
	at, unverified := ExtentOf(bad), false
	err = v.withExtent(at, func(e *checkedExtent) error {
		switch up := v.table.layers[at.ID]; {
		case up == nil || !up.canMerge() || e.Blocks == 0:
		case e.Unverified.Count() > 0:
			unverified = true
		case up.file == nil:
			op = &Op{Kind: LocalMerge, File: at.ID, Offset: at.Offset, Verifier: v.applied, Data: e.localMergeData()}
		case up.canFreeze():
			op = &Op{Kind: FreezeTop, File: at.ID}
		}
		return nil
	})
	if unverified {
		return nil, ErrUnverified
	}
	return op, err
}
