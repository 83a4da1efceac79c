package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"

	"trinas/replica/disk"
)

// A replica is consistent when its objects hold exactly what its table says. After a restart or a
// resync they are ahead of the table: they may lack blocks that a later entry has freed, and hold
// bytes that a later entry has written. Only Apply, which never depends on what an object holds,
// may use them then.
//
// The argument: whatever is in an object was put there by an entry that had been committed, applied
// either here before the restart or by the source of a resync. So an index that the group is known
// to have committed *after* the objects were last changed in that way covers all these entries.
// Once the replica has applied that index, replay has redone each of them in order (DESIGN.md,
// Crashes). An index that was requested before a resync ended says nothing about what it copied.
//
// Every reader of objects outside Apply asks Consistent, or needs no answer:
//
//	reader                            while the replica is not consistent
//	Prepare, GCSteps                  ErrUnsettled
//	reads of primary and secondaries  wait, or go to the primary (replica/group, tryBeginObjectRead)
//	verification                      its digest is Unsettled, and is not compared
//	RepairFrom, Confirm               change nothing
//	Stage                             nothing is staged
//	readForPeer, for a resync         answers, and passes on which blocks fail: the target is not
//	                                  consistent until it has applied all that these objects hold
//	ReadExtent, for a repair          answers: the bytes count only if they match a digest, or a
//	                                  checksum and an index (ReadExtentAsOf)
//	ResolveEntry                      answers only bytes that match the checksums in the indirect entry

// unknownIndex is consistency.from while no index is known to cover the objects.
const unknownIndex = math.MaxUint64

// resyncMark is a file that exists from the start of a resync until the replica is consistent
// again. It tells a forced recovery and a rescue that the local log may not cover the objects.
const resyncMark = "resyncing"

// consistency is what a replica knows about its objects. Guarded by Volume.mu.
type consistency struct {
	from      uint64 // the replica is consistent once it has applied this index
	resyncing int    // the number of resyncs, which may be nested, that are changing objects
	resyncs   uint64 // the number of those that have ended
}

// Consistent reports whether the objects hold exactly what the table says.
func (v *Volume) Consistent() bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.consistent()
}

// consistent is Consistent with mu held.
func (v *Volume) consistent() bool { return v.applied >= v.consistency.from && v.missing.empty() }

// MarkConsistent says that the replica is consistent once it has applied index: no entry after it has been
// applied by any replica so far. It is ignored during a resync. A caller that has to ask another
// node for the index uses BeginSettle.
func (v *Volume) MarkConsistent(index uint64) { v.BeginSettle()(index) }

// BeginSettle is called before the primary is asked for its applied index. The function that it
// returns is MarkConsistent for the answer. It does nothing, and returns false, if a resync has run since.
func (v *Volume) BeginSettle() func(index uint64) bool {
	v.mu.RLock()
	asked := v.consistency.resyncs
	v.mu.RUnlock()
	return func(index uint64) bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		c := &v.consistency
		if c.resyncing > 0 || c.resyncs != asked || !v.missing.empty() {
			return false
		}
		c.from = min(c.from, index)
		return true
	}
}

// BeginResync returns once the replica durably counts as inconsistent. It stays so until end has
// been called, which the caller must do whatever the result, and then until BeginSettle. An error
// other than ctx's is final.
func (v *Volume) BeginResync(ctx context.Context) (end func(), err error) {
	if err := v.awaitGate(ctx); err != nil {
		return func() {}, err
	}
	defer v.end()
	if err := v.beginResync(); err != nil {
		return v.endResync, v.fail(fmt.Errorf("begin a resync: %w", err))
	}
	return v.endResync, nil
}

// beginResync returns once the replica durably counts as inconsistent. The caller holds the gate,
// and calls endResync whatever the result.
func (v *Volume) beginResync() error {
	v.applyMu.Lock()
	v.comparison.wait()
	v.mu.Lock()
	v.consistency.from = unknownIndex
	v.consistency.resyncing++
	v.mu.Unlock()
	// A resync changes objects without entries. Nothing more is staged now, because the replica is not consistent.
	err := v.withdrawStaged(func(*stagedWrite) bool { return true }, "resync")
	v.applyMu.Unlock()
	return errors.Join(err, v.writeResyncMark())
}

func (v *Volume) writeResyncMark() error {
	file, err := v.fs.Open(resyncMark, disk.Create)
	if err != nil {
		return err
	}
	v.resyncMarked.Store(true)
	return errors.Join(file.Sync(), file.Close(), v.fs.SyncDir("."))
}

func (v *Volume) endResync() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.consistency.resyncing--
	v.consistency.resyncs++
}

// Unfinished reports that a resync of this replica has begun, and that the replica has not been
// consistent since: its files may hold bytes of different times, and zeros in place of data.
func (v *Volume) Unfinished() (bool, error) {
	_, err := v.fs.Stat(resyncMark)
	if errors.Is(err, fs.ErrNotExist) {
		return v.resyncMarked.Load(), nil
	}
	return err == nil, err
}

// FinishResync ends Unfinished if the replica is consistent. The entries that made it so must be
// durable in the local log. An error other than ctx's is final.
func (v *Volume) FinishResync(ctx context.Context) error {
	if unfinished, err := v.Unfinished(); !unfinished && err == nil {
		return nil
	}
	if err := v.awaitGate(ctx); err != nil {
		return err
	}
	defer v.end()
	if !v.Consistent() {
		return nil
	}
	err := v.fs.Remove(resyncMark)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		v.resyncMarked.Store(false)
		err = v.fs.SyncDir(".")
	}
	if err != nil {
		return v.fail(fmt.Errorf("finish the resync: %w", err))
	}
	return nil
}
