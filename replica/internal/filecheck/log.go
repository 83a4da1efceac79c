package filecheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/readback"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

const (
	// retireTries bounds the attempts to retire the damaged segments, which are retirePause apart.
	// Each attempt may take a checkpoint of every group.
	retireTries = 20
	retirePause = 250 * time.Millisecond
)

// checkLog reads the log back. If repair is set, it disposes of the damaged segments.
func (fc *Checker) checkLog(ctx context.Context, repair bool) (found []readback.Damage, err error) {
	segments, err := fc.WAL.ReadBack(ctx, fc.Pace(fc.DataDir.Name, minFileCheckRate))
	if err != nil {
		return nil, err
	}
	results := make([]error, len(segments))
	for try := 0; repair && try < retireTries; try++ {
		for i, s := range segments {
			results[i] = fc.retireSegment(ctx, s)
		}
		if errors.Join(results...) == nil {
			break
		}
		select {
		case <-time.After(retirePause):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	for i, s := range segments {
		if repair {
			s.NoteRepair(results[i])
		}
		found = append(found, s.Damage)
	}
	return found, nil
}

// retireSegment returns nil if a damaged segment is gone. Otherwise it checkpoints and compacts the
// groups that have entries in it, and returns the reason why it is still there. A replica that lags
// behind those entries then needs a resync.
func (fc *Checker) retireSegment(ctx context.Context, s wal.DamagedSegment) error {
	gone, compactTo, err := fc.WAL.Retire(s)
	if gone || err != nil {
		return err
	}
	reason := errors.New("the log has not replaced it yet, and needs free space for that")
	for _, id := range slices.Sorted(maps.Keys(compactTo)) {
		name := "the cluster's state"
		if id != cluster.Group {
			name = "volume " + fc.Cluster.VolumeName(volume.ID(id))
		}
		g := fc.Replicas.Get(id)
		if g == nil {
			return fmt.Errorf("it holds entries of %s, whose replica is out of service; rebuild that replica first", name)
		}
		if index := compactTo[id]; !g.CompactTo(index) {
			g.Checkpoint(ctx)
			g.CompactTo(index)
		}
		reason = fmt.Errorf("it holds entries of %s that are not in a checkpoint yet", name)
	}
	return reason
}
