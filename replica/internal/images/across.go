package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// Each volume has its own log, so no entry can take a snapshot of files in several of them. This file
// gets one moment from several entries:
//
//  1. Each primary holds back the files' changes, and waits for those in flight.
//  2. The files' ctimes are read.
//  3. Each volume takes its snapshot.
//  4. The ctimes are read again, and the holds are released.
//
// Every change advances a ctime. If none has advanced, all files had their snapshots' content at once,
// between steps 2 and 4. That check alone makes the result correct, whatever happens to primaries and
// clocks. The holds only let it succeed while a guest writes.

// SnapshotPart is the files that one entry of a volume's log takes a snapshot of.
type SnapshotPart struct {
	Volume volume.ID
	Files  []volume.FileRef
}

// acrossLimit bounds the steps above, and again the deletion of the snapshots after a failure.
const acrossLimit = 10 * time.Second

// ErrNoCommonMoment means that SnapshotAcross has met a write. It may succeed when it is repeated.
var ErrNoCommonMoment = errors.New("its disks in different volumes could not be captured at one moment")

// SnapshotAcross is replica.Node.SnapshotAcross.
func (im *Service) SnapshotAcross(ctx context.Context, name string, parts []SnapshotPart) error {
	for _, p := range parts {
		if err := im.Peers.RequireSupport(ctx, p.Volume, peers.Snapshots); err != nil {
			return err
		}
	}
	if len(parts) == 1 {
		return im.ChangeTogether(ctx, parts[0].Volume, volume.Snapshot, name, parts[0].Files)
	}
	limited, cancel := context.WithTimeout(ctx, acrossLimit)
	defer cancel()
	if _, err := im.ctimes(limited, parts); err != nil { // so that no guest pauses for a volume that is down
		return err
	}
	err := im.snapshotHeld(limited, name, parts)
	if err != nil {
		limited, cancel := context.WithTimeout(ctx, acrossLimit)
		defer cancel()
		_ = eachPart(parts, func(_ int, p SnapshotPart) error { // the caller must expect leftovers anyway
			return im.ChangeTogether(limited, p.Volume, volume.DeleteSnapshot, name, p.Files)
		})
	}
	return err
}

func (im *Service) snapshotHeld(ctx context.Context, name string, parts []SnapshotPart) error {
	holds := make([]writeHold, len(parts))
	defer func() { _ = eachPart(parts, func(i int, _ SnapshotPart) error { return im.release(ctx, holds[i]) }) }() // or they expire
	if err := eachPart(parts, func(i int, p SnapshotPart) error { return im.hold(ctx, p, &holds[i]) }); err != nil {
		return err
	}
	before, err := im.ctimes(ctx, parts)
	if err != nil {
		return err
	}
	if err := eachPart(parts, func(_ int, p SnapshotPart) error {
		return im.ChangeTogether(ctx, p.Volume, volume.Snapshot, name, p.Files)
	}); err != nil {
		return err
	}
	after, err := im.ctimes(ctx, parts)
	if err != nil {
		return err
	}
	for i, p := range parts {
		switch {
		case slices.Equal(before[i], after[i]):
		case holds[i].isOlder:
			return fmt.Errorf("%w, because node %s runs an older version: upgrade it", ErrNoCommonMoment, im.Cluster.NodeName(holds[i].node))
		default:
			return fmt.Errorf("%w, because the pause of its writes in volume %s has ended early: see trinas status for a slow disk or a new primary",
				ErrNoCommonMoment, im.Cluster.VolumeName(p.Volume))
		}
	}
	return nil
}

// eachPart calls do for all parts at once, and waits for all of them.
func eachPart(parts []SnapshotPart, do func(i int, p SnapshotPart) error) error {
	var all errgroup.Group
	for i, p := range parts {
		all.Go(func() error { return do(i, p) })
	}
	return all.Wait()
}

// ctimes returns those of each part's files, as of everything that was acknowledged before the call.
func (im *Service) ctimes(ctx context.Context, parts []SnapshotPart) ([][]int64, error) {
	times := make([][]int64, len(parts))
	return times, eachPart(parts, func(i int, p SnapshotPart) error {
		var reads sync.WaitGroup
		errs := make([]error, len(p.Files))
		times[i] = make([]int64, len(p.Files))
		for n, f := range p.Files {
			reads.Go(func() { times[i][n], errs[n] = im.ctime(ctx, p.Volume, f) })
		}
		reads.Wait()
		return cmp.Or(errs...)
	})
}

func (im *Service) ctime(ctx context.Context, id volume.ID, f volume.FileRef) (int64, error) {
	var res volume.Result
	if err := im.Do(ctx, id, &volume.Op{Kind: volume.GetAttr, File: f.File, Gen: f.Gen}, &res); err != nil {
		return 0, fmt.Errorf("volume %s does not answer: %w: see trinas status", im.Cluster.VolumeName(id), err)
	}
	if res.Err != volume.OK {
		return 0, fmt.Errorf("image %s: %w", f.Path, ErrNoImage)
	}
	return res.Obj.After.Ctime, nil
}
