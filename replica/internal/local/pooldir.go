package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
)

// A pool moves to another directory of its node by the moves between pools (poolmove.go). The new directory gets
// the pool's name, and the old one stays as a pool of another name. Its replicas then belong into another pool,
// so they move. Once it is empty, it is removed. The identity records both pools at once, so a crash at any point
// leaves either the old state or one that continues automatically. A move is reversed by exchanging the two names.

// MovePool begins to move a pool to another directory. See replica.Node.MovePool. checkSpace refuses a disk that
// is too small.
func (sv *Supervisor) MovePool(ctx context.Context, name, path string, checkSpace func(disk.FS) error) error {
	whileClosed := func(commit func() error, pools ...*pool.Pool) error { return sv.renamePools(ctx, name, commit, pools) }
	switch p, old := sv.Pools.Named(name), sv.Pools.Vacating(name); {
	case p != nil && !p.IsDefault() && p.Path() == path: // the command is repeated
		if _, err := p.Dir(); err != nil {
			return fmt.Errorf("%w; see trinas health", err)
		}
		return nil
	case old != nil && old.Path() == path:
		return sv.Pools.MoveBack(ctx, name, whileClosed)
	case len(sv.PoolMoves()) > 0:
		return fmt.Errorf("node %s is moving a replica between its pools: wait until that has ended (trinas status)", sv.Name)
	}
	return sv.Pools.Move(ctx, name, path, checkSpace, whileClosed)
}

// renamePools closes the replicas in pools, calls commit, and opens them again. commit exchanges the name of a pool
// with that of its old directory.
func (sv *Supervisor) renamePools(ctx context.Context, name string, commit func() error, pools []*pool.Pool) error {
	affected := func() (all []*Replica) {
		for _, p := range pools {
			all = slices.AppendSeq(all, sv.Replicas.In(p))
		}
		return all
	}
	for _, g := range affected() {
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
		for _, g := range affected() {
			sv.withdraw(g)
			if err := sv.awaitLogWrites(g.ID); err != nil {
				return err
			}
		}
		if err := commit(); err != nil {
			return err
		}
		// A replica that is out of service must still keep its directory from being removed.
		renamed := map[string]string{name: name + pool.VacatedSuffix, name + pool.VacatedSuffix: name}
		sv.mu.Lock()
		defer sv.mu.Unlock()
		for id, in := range sv.poolOf {
			sv.poolOf[id] = cmp.Or(renamed[in], in)
		}
		return nil
	})
}

// removeVacatedPools removes the old directories of moved pools, once no replica needs them.
func (sv *Supervisor) removeVacatedPools(ctx context.Context) {
	for _, p := range sv.Pools.List() {
		if !sv.Pools.IsVacating(p) || !sv.vacate(ctx, p) {
			continue
		}
		removing, cancel := context.WithTimeout(ctx, catalog.Timeout) // an admin's change of a pool may wait for this
		err := sv.RemovePool(removing, p.Name)
		if cancel(); err != nil {
			sv.Log.Debug("the old directory of a moved pool cannot be removed yet", "pool", p.Name, "err", err)
		}
	}
}

// vacate reports whether the old directory of a moved pool can be removed. If its disk is lost, vacate rebuilds the
// replicas that had not moved yet. Rebuild refuses one that its volume cannot do without.
func (sv *Supervisor) vacate(ctx context.Context, p *pool.Pool) (done bool) {
	dir, err := p.Dir()
	if err == nil {
		p.LostAt = 0
		return isEmpty(dir, datadir.VolumesDir) && isEmpty(dir, datadir.RebuildsDir)
	}
	if p.LostAt == 0 || !isAvailable(sv.Pools.SuccessorOf(p)) {
		p.LostAt = sv.Clock() + status.OldDiskTimeout
	}
	if sv.Clock() < p.LostAt {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	done = true
	for _, f := range sv.Failures() {
		if !pool.IsUnavailable(f.Err) {
			continue
		}
		done = false // it may be in any unavailable pool
		if f.Pool != p.Name {
			continue
		}
		name := sv.Cluster.VolumeName(f.ID)
		if err := sv.Rebuild(ctx, name, false); err != nil {
			p.LostAt = sv.Clock() + moveRetry
			sv.Log.Warn("a replica on the lost disk of a moved pool cannot be rebuilt; retrying", "event", "pool-move-failed",
				"volume", name, "pool", strings.TrimSuffix(p.Name, pool.VacatedSuffix), "err", err)
		}
	}
	return done
}

func isAvailable(p *pool.Pool) bool {
	if p == nil {
		return false
	}
	_, err := p.Dir()
	return err == nil
}

func isEmpty(dir *pool.Dir, name string) bool {
	names, err := dir.ListUnlessStalled(name)
	return len(names) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist))
}
