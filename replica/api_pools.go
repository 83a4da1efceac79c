package replica

import (
	"context"

	"trinas/replica/internal/datadir"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
)

// This file has the exported methods for storage pools. internal/pool and internal/local implement them.

// DefaultPool is the name of the pool in the data directory.
const DefaultPool = pool.Default

type (
	// PoolStatus describes one storage pool of a node.
	PoolStatus = status.PoolStatus
	// PoolMove describes a replica that is in another pool than its volume's.
	PoolMove = status.PoolMove
	// PoolPlace is where a named pool is stored. Its replicas are in Path/Dir, below VolumeDir.
	PoolPlace = datadir.Pool
)

// IsPoolDir reports whether a name has the form of PoolPlace.Dir.
func IsPoolDir(name string) bool { return datadir.IsPoolDir(name) }

// AddPool gives this node a named pool in the directory path, which must exist. If that directory holds
// this node's pool of that name, the pool continues there with its replicas. If it holds that pool of a
// node that is being replaced, this node inherits the replicas, and copies only their changes. The caller checks that
// path has a file system of its own.
func (n *Node) AddPool(ctx context.Context, name, path string) error {
	if err := n.supervisor.AddPool(ctx, name, path); err != nil {
		return err
	}
	n.space.Of(n.pools.Named(name)).Measure()
	return nil
}

// VacatedPoolSuffix ends the name of the pool in the directory that MovePool leaves.
const VacatedPoolSuffix = pool.VacatedSuffix

// MovePool gives a named pool of this node the empty directory path. Its replicas then move there, and stay in
// service. Until they have, the old directory is a pool whose name ends with VacatedPoolSuffix. The caller checks
// that path has a file system of its own.
//
// If the pool has that directory already, nothing changes. If path is its old directory, the move is reversed, even
// while the new one is unavailable.
func (n *Node) MovePool(ctx context.Context, name, path string) error {
	err := n.supervisor.MovePool(ctx, name, path, n.placement.NewDiskCheck(ctx, name, nil, placement.CheckDiskForMove))
	if err == nil {
		n.space.Of(n.pools.Named(name)).Measure()
	}
	return err
}

// RemovePool removes a named pool of this node, and deletes its files. It is refused while a volume uses
// the pool here.
func (n *Node) RemovePool(ctx context.Context, name string) error {
	return n.supervisor.RemovePool(ctx, name)
}

// CheckRebuildPool returns the path of a named pool, or an error unless the pool is unavailable. It never
// blocks.
func (n *Node) CheckRebuildPool(name string) (path string, err error) {
	return n.pools.CheckReplace(name)
}

// HangingPool returns a stalled or unavailable pool whose disk has yet to answer a call, or "". Close waits for that.
func (n *Node) HangingPool() string {
	for _, p := range n.pools.List() {
		if _, err := p.Dir(); (err != nil || p.Health.IsStalled() || n.env.Context().Err() != nil) && p.IsBusy() {
			return p.Name
		}
	}
	return ""
}

// RebuildPool gives an unavailable pool a new, empty disk at path, or at its old path if that is "". It
// returns the volumes whose replicas are then rebuilt from the other nodes, as by RebuildReplica. The old
// disk is not used again. It is refused if that disk may have the only current copy of a volume, or if the
// new one is too small.
func (n *Node) RebuildPool(ctx context.Context, name, path string) (volumes []string, err error) {
	return n.supervisor.RebuildPool(ctx, name, path, n.placement.NewDiskCheck(ctx, name, nil, placement.CheckNewDisk))
}

// CreateVolumeIn is CreateVolume on nodes that have the named pool. Changing the volume's setting "pool"
// later (Configure) moves its replicas to another pool of their nodes, one at a time.
func (n *Node) CreateVolumeIn(ctx context.Context, name string, replicas int, poolName string) (VolumeStatus, error) {
	return n.placement.CreateVolume(ctx, name, replicas, poolName)
}

// Pools returns this node's pools, the default one first. A witness and a diskless node have none. It
// never blocks.
func (n *Node) Pools() (all []PoolStatus) {
	if n.env.RequireData() != nil {
		return nil
	}
	for _, p := range n.pools.List() {
		ps := n.space.StatusOf(p)
		if to := n.pools.SuccessorOf(p); to != nil {
			ps.MovesTo = to.Name
		}
		all = append(all, ps)
	}
	return all
}
