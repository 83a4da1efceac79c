package volume

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"trinas/replica/internal/readback"
	"trinas/replica/volume/internal/object"
)

// Each replica chooses the kind of its own checksums (internal/object/checksum.go). Other replicas need not
// know: a resync and a LocalMerge carry CRCs, and the receiver computes its own kind.
//
// Releases up to 0.5.0 would take every XXH3 for damage. The checkpoint's format keeps them out from before
// the first XXH3 is stored until after the last one is gone.

// ChecksumKind says which block checksums a replica has.
type ChecksumKind int

const (
	// OnlyCRC means that all releases can check the replica's blocks.
	OnlyCRC ChecksumKind = iota
	// ChangingKind means that EnableXXH3 or DisableXXH3 has not finished.
	ChangingKind
	// XXH3 means that new checksums are of that kind. Scan converts the others.
	XXH3
)

// ChecksumKind returns the kind of the replica's block checksums.
func (v *Volume) ChecksumKind() ChecksumKind {
	switch {
	case v.objects.UsesXXH3():
		return XXH3
	case v.mayHaveXXH3.Load() || v.savedXXH3.Load():
		return ChangingKind
	}
	return OnlyCRC
}

// EnableXXH3 takes a checkpoint that releases up to 0.5.0 refuse, and then stores XXH3 checksums. It must
// not run concurrently with DisableXXH3. Errors as with Checkpoint.
func (v *Volume) EnableXXH3(ctx context.Context) error {
	v.mayHaveXXH3.Store(true)
	if _, err := v.Checkpoint(ctx); err != nil {
		return err
	}
	v.objects.SetXXH3(true)
	return nil
}

// DisableXXH3 reads all data, gives it CRC checksums, and takes a checkpoint that older releases can open.
// It may be called again after an error. Errors are those of Scan and Checkpoint, and of the disk.
func (v *Volume) DisableXXH3(ctx context.Context, pace readback.Pace) error {
	v.objects.SetXXH3(false)
	if v.mayHaveXXH3.Load() {
		if err := v.awaitIndirectWrites(ctx); err != nil {
			return err
		}
		if err := v.convertAll(ctx, pace); err != nil {
			return err
		}
		// A checkpoint that is in progress has not captured all converted checksums.
		if err := v.awaitGate(ctx); err != nil {
			return err
		}
		v.mayHaveXXH3.Store(false)
		v.end()
	}
	return v.checkpointSoon(ctx)
}

// awaitIndirectWrites waits for those that have been planned so far. Their entries may have XXH3 checksums.
func (v *Volume) awaitIndirectWrites(ctx context.Context) error {
	last, resume := v.PauseIndirectWrites()
	resume()
	for applied, _ := v.Applied(); applied < last; applied, _ = v.Applied() {
		if err := v.broken(); err != nil {
			return err
		}
		select {
		case <-time.After(busyPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// convertAll scans all objects that exist when it begins. Later ones get the right kind from the start, and
// snapshots can add them faster than they are read. A block that fails keeps its checksum, and so fails in
// every release.
func (v *Volume) convertAll(ctx context.Context, pace readback.Pace) error {
	const batch = 256
	upTo := v.lastIndexOnDisk()
	for from := (ExtentAt{}); ; {
		var extents []ExtentAt
		for _, e := range v.PlanScanUpTo(upTo, from, batch) {
			extents, from = append(extents, e.ExtentAt), ExtentAt{e.ID, e.Offset + ExtentBytes}
		}
		var unreadable error
		done := 0
		err := v.scan(ctx, extents, pace, func(_ ScanResult, diskErr error) bool {
			if diskErr != nil {
				unreadable = fmt.Errorf("read object %s: %w", v.fs.Path(object.Path(extents[done].ID)), diskErr)
			}
			done++
			return diskErr == nil
		})
		if err != nil || unreadable != nil || len(extents) < batch {
			return cmp.Or(err, unreadable)
		}
	}
}

// lastIndexOnDisk returns an index such that no later entry has written to an object yet. An inconsistent
// replica knows of none: its objects can be ahead of its table.
func (v *Volume) lastIndexOnDisk() uint64 {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	v.mu.RLock()
	defer v.mu.RUnlock()
	if !v.consistent() {
		return math.MaxUint64
	}
	return v.applied
}
