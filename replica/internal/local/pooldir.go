package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/pool"
)

// A pool moves to another directory of its node by the moves between pools (poolmove.go). The new directory gets
// the pool's name, and the old one stays as a pool of another name. Its replicas then belong into another pool,
// so they move. Once it is empty, it is removed. The identity records both pools at once, so a crash at any point
// leaves either the old state or one that continues automatically.

// MovePool begins to move a pool to another directory. See replica.Node.MovePool. checkSpace refuses a disk that
// is too small.
func (sv *Supervisor) MovePool(ctx context.Context, name, path string, checkSpace func(disk.FS) error) error {
	if len(sv.PoolMoves()) > 0 {
		return fmt.Errorf("node %s is moving a replica between its pools: wait until that has ended (trinas status)", sv.Name)
	}
	return sv.Pools.Move(ctx, name, path, checkSpace, func(p *pool.Pool, commit func() error) error {
		// The replicas are opened again, because their pool gets another name.
		for g := range sv.Replicas.In(p) {
			g.Checkpoint(ctx) // that shortens the replay
			if err := sv.CheckStop(ctx, g); err != nil {
				return fmt.Errorf("volume %s: %w; run the command again once trinas node ok-to-stop agrees", g.Name, err)
			}
			if err := g.HandOverFor(ctx, 0, lead.ReplicaMoves); err != nil {
				return err
			}
		}
		return sv.Exclusive(ctx, func() error {
			defer sv.openVolumes()
			for _, g := range slices.Collect(sv.Replicas.In(p)) {
				sv.withdraw(g)
				if err := sv.awaitLogWrites(g.ID); err != nil {
					return err
				}
			}
			return commit()
		})
	})
}

// removeVacatedPools removes the old directories of moved pools, once nothing is left in them.
func (sv *Supervisor) removeVacatedPools(ctx context.Context) {
	for p, dir := range sv.Pools.Available {
		if !sv.Pools.IsVacating(p) || !isEmpty(dir, datadir.VolumesDir) || !isEmpty(dir, datadir.RebuildsDir) {
			continue
		}
		removing, cancel := context.WithTimeout(ctx, catalog.Timeout) // an admin's change of a pool may wait for this
		err := sv.RemovePool(removing, p.Name)
		if cancel(); err != nil {
			sv.Log.Debug("the old directory of a moved pool cannot be removed yet", "pool", p.Name, "err", err)
		}
	}
}

func isEmpty(dir *pool.Dir, name string) bool {
	names, err := dir.ListUnlessStalled(name)
	return len(names) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist))
}
