package placement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file answers which pools the nodes can use, according to their last reports.

// poolsOn returns the pools of a node. A node up to release 0.4.0 reports none.
func (p *Planner) poolsOn(id uint64) []status.PoolStatus {
	if id == p.Self {
		return p.Pools()
	}
	r, _ := p.Peers.Recent(id)
	return r.Pools
}

// poolOn returns the pool that holds a node's replica of v.
func (p *Planner) poolOn(id uint64, v *cluster.Volume) string {
	r, _ := p.Peers.Recent(id)
	if id == p.Self {
		r.InPools = p.Supervisor.PoolsOfReplicas()
	}
	return cmp.Or(r.InPools[v.ID], pool.Default)
}

// checkPool returns an error unless all these nodes have a pool, and can use it. The error names each
// node that cannot, so that the admin need not find them one by one. Every node has the default pool.
func (p *Planner) checkPool(name string, nodes ...uint64) error {
	if name == pool.Default {
		return nil
	}
	var unknown, missing, unavailable []uint64
	for _, id := range nodes {
		switch ps, has := status.FindPool(p.poolsOn(id), name); {
		case !p.canStore(id):
			unknown = append(unknown, id)
		case !has:
			missing = append(missing, id)
		case ps.Unavailable != "":
			unavailable = append(unavailable, id)
		}
	}
	refuse := func(ids []uint64, format string) error {
		if len(ids) == 0 {
			return nil
		}
		names := p.Cluster.NodeNames(ids)
		slices.Sort(names) // the order of replicas depends on the nodes' load
		return fmt.Errorf(format, name, text.List(names, "and"))
	}
	return errors.Join(
		refuse(missing, "pool %s is missing on %s: run trinas pool add %[1]s DIRECTORY there"),
		refuse(unavailable, "pool %s is unavailable on %s: see trinas health"),
		refuse(unknown, "pool %s cannot be checked on %s (unreachable, or without its data disk): see trinas health"))
}

// CheckPoolChange returns an error unless each replica of a volume can move to a pool on its node.
func (p *Planner) CheckPoolChange(ctx context.Context, volumeName, poolName string) error {
	if err := catalog.CheckName("pool", poolName); err != nil {
		return err
	}
	s, v, err := p.Cluster.CurrentVolume(ctx, volumeName)
	if err != nil || pool.Of(v) == poolName {
		return err
	}
	p.Peers.GatherPatiently(ctx)
	moving := slices.DeleteFunc(s.DataNodes(v.Replicas), func(id uint64) bool {
		return p.poolOn(id, v) == poolName && (p.canStore(id) || poolName == pool.Default) // this cancels a move
	})
	if len(moving) == 0 {
		return nil
	}
	if _, err := p.gather(ctx, sizes, v.ID); err != nil {
		return err
	}
	bytes, err := p.sizeOf(v.ID)
	if err = cmp.Or(err, p.checkPool(poolName, moving...)); err == nil {
		err = p.checkSpaceOn(poolName, moving, bytes, forMove)
	}
	if err != nil {
		return fmt.Errorf("volume %s cannot move to pool %s: %w", volumeName, poolName, err)
	}
	return nil
}

// NewDiskCheck returns a function that applies check to a new disk for a pool. Only that function touches the disk.
// The sizes of the volumes in lost need not be known.
func (p *Planner) NewDiskCheck(ctx context.Context, poolName string, lost []string, check func(*status.Status, status.PoolStatus) error) func(disk.FS) error {
	st, unknown := p.statusWithSizes(ctx, poolName, lost)
	return func(fsys disk.FS) error {
		space, err := fsys.Space()
		if err = cmp.Or(err, unknown); err != nil {
			return err
		}
		return check(st, status.PoolStatus{Name: poolName, Path: fsys.Path("."), TotalBytes: space.TotalBytes,
			FreeBytes: space.FreeBytes - min(space.FreeBytes, p.ReserveBytes)})
	}
}

// CheckPoolMove returns an error unless it is this replica's turn to move, and the pool has space for it.
func (p *Planner) CheckPoolMove(g *local.Replica, to status.PoolStatus, needBytes uint64) error {
	st := p.Status(p.Peers.GatherQuickly(p.Context()))
	switch next := status.NextToChangePool(&st, volume.ID(g.ID), to.Name); next {
	case p.Name:
		if to.TotalBytes == 0 { // as when its disk has just gone away
			return status.MoveWaits("the free space of pool " + to.Name + " is unknown")
		}
		return adviseSpace(checkSpace(to, next, needBytes, forMove))
	case "":
		return status.MoveWaits("the volume's replicas are changing")
	default:
		return status.MoveWaits("the replica on " + next + " moves first")
	}
}
