package local

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/pool"
)

// This file has the changes of pools that affect replicas.

// RemovePool removes a named pool that has no replica. See replica.Node.RemovePool.
func (sv *Supervisor) RemovePool(ctx context.Context, name string) error {
	if err := sv.RequireData(); err != nil {
		return err
	}
	s, err := sv.Cluster.Current(ctx)
	if err != nil {
		return fmt.Errorf("remove pool %s: %w", name, err)
	}
	return sv.Exclusive(ctx, func() error {
		var users []string
		inPools := sv.PoolsOfReplicas()
		for _, v := range s.Volumes {
			if inPools[v.ID] == name || sv.isAssigned(&v) && pool.Of(&v) == name {
				users = append(users, v.Name)
			}
		}
		if old := sv.Pools.Vacating(name); len(users) > 0 && old != nil {
			return fmt.Errorf("pool %s on node %s is moving: to give up its new disk, run trinas pool move %[1]s %[3]s", name, sv.Name, old.Path())
		}
		if p := sv.Pools.Named(name); len(users) > 0 && p != nil && !p.IsDefault() {
			return fmt.Errorf("pool %s on node %s is used by volume %s: move each to another pool (trinas volume set VOLUME --pool POOL) "+
				"or its replica to another node (trinas volume move), or delete it", name, sv.Name, strings.Join(users, ", "))
		}
		return sv.Pools.Remove(ctx, name)
	})
}

// RebuildPool gives an unavailable pool a new disk, and rebuilds its replicas. See
// replica.Node.RebuildPool. checkSpace refuses a disk that is too small.
func (sv *Supervisor) RebuildPool(ctx context.Context, name, path string, checkSpace func(disk.FS) error) (volumes []string, err error) {
	if err := sv.RequireData(); err != nil {
		return nil, err
	}
	s, err := sv.Cluster.Current(ctx)
	if err != nil {
		return nil, fmt.Errorf("rebuild pool %s: %w", name, err)
	}
	// The rebuilds are recorded before the pool changes. After a crash in between they wait for the pool,
	// and the same command completes the job.
	err = sv.Pools.Replace(ctx, name, path, checkSpace, func() error {
		for _, f := range sv.Failures() {
			v := s.VolumeByID(f.ID)
			if f.Pool != name || v == nil || !slices.Contains(v.Replicas, sv.Self) || !sv.hasLog(v.ID) {
				continue
			}
			if err := sv.checkRefill(ctx, v); err != nil {
				return err
			}
			volumes = append(volumes, v.Name)
		}
		for _, volume := range volumes {
			if err := sv.Rebuild(ctx, volume, true); err != nil {
				return err
			}
		}
		return nil
	})
	return volumes, err
}

// checkRefill returns an error unless a volume can do without the replica on a pool's old disk.
func (sv *Supervisor) checkRefill(ctx context.Context, v *cluster.Volume) error {
	sv.mu.RLock()
	begun := sv.isBeingRebuilt(v.ID)
	sv.mu.RUnlock()
	switch {
	case begun:
		return nil
	case len(v.Replicas) == 1:
		return fmt.Errorf("volume %s has its only replica on the old disk: copy what is left with trinas rescue, then run trinas volume delete %[1]s", v.Name)
	}
	return sv.CheckRebuild(ctx, v, true, true)
}
