package volume

import (
	"bytes"
	"context"
	"math"
	"time"
)

// This file keeps the exported names of earlier releases.

// Deprecated: Use IndirectWrite.
type Deposit = IndirectWrite

// Deprecated: Use ResolveEntry.
func (v *Volume) Redeem(e Entry) ([]byte, error) { return v.ResolveEntry(e) }

// Deprecated: Use RecoverIntents.
func (v *Volume) Reclaim(indirectEntries []Entry, last uint64) error {
	return v.RecoverIntents(indirectEntries, last)
}

// Deprecated: Use RequiredCommit.
func (v *Volume) Spends(e Entry, saved func() uint64) (commit uint64) {
	return v.RequiredCommit(e, saved)
}

// Deprecated: Use SpaceNeeded.
func (v *Volume) Takes(op *Op) (bytes uint64, file bool) { return v.SpaceNeeded(op) }

// Deprecated: Use RemoveDeferred.
func (v *Volume) Tidy() error { return v.RemoveDeferred() }

// Deprecated: Use NextGCStep.
func (v *Volume) Upkeep() (op *Op, err error) { return v.NextGCStep() }

// Deprecated: Use FreeLayer.
const Trim = FreeLayer

// Deprecated: Use DeleteSnapshot.
const Unsnapshot = DeleteSnapshot

// Deprecated: Use MarkConsistent.
func (v *Volume) Settle(index uint64) { v.MarkConsistent(index) }

// Deprecated: Use RepairBlock.
func (v *Volume) Mend(id FileID, off uint64, extent []byte) (left int, err error) {
	return v.RepairBlock(id, off, extent)
}

// Deprecated: Use IsSoleWriter.
func (v *Volume) Alone(node uint16, id FileID, gen uint32) bool { return v.IsSoleWriter(node, id, gen) }

// Deprecated: Use ExclusiveBytes.
func (v *Volume) HeldAlone(f FileRef, name string) (bytes uint64) { return v.ExclusiveBytes(f, name) }

// Deprecated: Use FreezeTable.
func (v *Volume) Image() (image []byte, index uint64, err error) { return v.EncodeTable() }

// Deprecated: Use Limit.
type Opened = OpenObjectLimit

// Deprecated: Use WCC.
type Change = WCC

// Deprecated: The size of a table is limited by the node's memory (Options.TablesFull).
const MaxTableBytes = 512 << 20

// Deprecated: Use FreezeTable, which needs no memory for the whole encoding.
func (v *Volume) EncodeTable() (image []byte, index uint64, err error) {
	f, err := v.FreezeTable()
	if err != nil {
		return nil, 0, err
	}
	return f.encode(), f.index, nil
}

// Deprecated: Use ReceiveTable and RestoreTable.
func (v *Volume) Restore(ctx context.Context, image []byte, fetch Fetch, progress func(done, total uint64)) error {
	t, err := v.ReceiveTable(bytes.NewReader(image), int64(len(image)))
	if err != nil {
		return err
	}
	return v.RestoreTable(ctx, t, fetch, progress)
}

// Deprecated: Use ReceiveTable and FreeAheadOf.
func (v *Volume) FreeAhead(ctx context.Context, image []byte, leastBytes uint64) (begun bool, err error) {
	t, err := v.ReceiveTable(bytes.NewReader(image), int64(len(image)))
	if err != nil {
		return false, err
	}
	return v.FreeAheadOf(ctx, t, leastBytes)
}

// Deprecated: Use IsIndirectEntry.
func IsReceipt(entry []byte) bool { return IsIndirectEntry(entry) }

// Deprecated: Use LastIndirectEntry.
func (v *Volume) LastReceipt() (index uint64) { return v.LastIndirectEntry() }

// Deprecated: Use IndirectEntry.
func (d *IndirectWrite) Receipt() (data []byte, crc uint32) { return d.IndirectEntry() }

// Deprecated: Use PauseIndirectWrites.
func (v *Volume) PauseDeposits() (last uint64, resume func()) { return v.PauseIndirectWrites() }

// Deprecated: Use NoteEntries. Only Stage begins an indirect write, so wanted is never called.
func (v *Volume) Plan(entries []Entry, wanted func() bool) (planned []*IndirectWrite) {
	return v.NoteEntries(entries)
}

// Deprecated: The writes that Plan returns are stored already.
func (v *Volume) Store(all []*IndirectWrite, buf []byte) error { return nil }

// Deprecated: The primary decides which writes are staged, so a volume detects no copies.
func (v *Volume) DetectCopies(on bool) {}

// Deprecated: It is always false (see DetectCopies).
func (v *Volume) ReceivesCopy() bool { return false }

// Deprecated: It is always false (see DetectCopies).
func (v *Volume) BatchesCopy() bool { return false }

// Deprecated: Use ErrNoSpace.
var ErrNoRoom = ErrNoSpace

// Deprecated: Use RepairFrom, which refuses an extent that is not current.
func (v *Volume) RepairBlock(id FileID, off uint64, extent []byte) (left int, err error) {
	return v.RepairFrom(ExtentAt{id, off}, extent, math.MaxUint64)
}

// MayLift is a flag in the Nodes of an Activate that release 0.7.0 has logged.
//
// Deprecated: It is ignored, because a fence is never lifted.
const MayLift uint16 = KeepWriters - 1

// MayLiftFence returns false.
//
// Deprecated: A fence is never lifted.
func (v *Volume) MayLiftFence(*Op) bool { return false }

// FencedRecently returns nil.
//
// Deprecated: A fence is never lifted, so no node has to be fenced again. Images lists the fenced nodes.
func (v *Volume) FencedRecently(FileID, uint32, time.Time) []uint16 { return nil }
