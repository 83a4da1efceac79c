package replica

import (
	"cmp"
	"context"
	"errors"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/local"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file describes the node's pools, and decides when a replica may move between them.

// dataDirSpace returns the space of the default pool, which older releases and programs know as the node's.
func (n *Node) dataDirSpace() *diskspace.Space { return n.space.Of(n.pools.Default()) }

// minReportedRequest keeps the noise of a fast disk out of the status.
const minReportedRequest = 20 * time.Millisecond

func (n *Node) poolStatus(p *pool.Pool) PoolStatus {
	ps := PoolStatus{Name: p.Name, Path: p.Path(), ReadErrors: p.ReadErrors.Count(n.opt.Clock())}
	if _, err := p.Dir(); err != nil {
		unavailable, _ := errors.AsType[*pool.Unavailable](err)
		ps.Unavailable = unavailable.Cause
		return ps
	}
	ps.Slow, ps.Stalled = p.Health.Trouble(), p.Health.IsStalled()
	if took := p.Health.RequestTime(); took >= minReportedRequest {
		ps.RequestMs = took.Milliseconds()
	}
	space := n.space.Of(p)
	ps.TotalBytes, ps.FreeBytes, ps.Lack = space.TotalBytes(), space.AboveReserve(), space.Shortage()
	return ps
}

// peerRequestTime is pool.Config.PeerTime.
func (n *Node) peerRequestTime(ctx context.Context, poolName string) (longest time.Duration, ok bool) {
	for _, r := range n.peers.Gather(ctx) {
		if p, has := status.FindPool(r.Pools, poolName); has && p.Unavailable == "" {
			longest, ok = max(longest, time.Duration(p.RequestMs)*time.Millisecond), true
		}
	}
	return longest, ok
}

// newDiskCheck returns a function that applies check to a new disk for a pool. Only that function touches the disk.
// The sizes of the volumes in lost need not be known.
func (n *Node) newDiskCheck(ctx context.Context, poolName string, lost []string, check func(*Status, PoolStatus) error) func(disk.FS) error {
	st, unknown := n.placement.StatusWithSizes(ctx, poolName, lost)
	return func(fsys disk.FS) error {
		space, err := fsys.Space()
		if err = cmp.Or(err, unknown); err != nil {
			return err
		}
		return check(st, PoolStatus{Name: poolName, Path: fsys.Path("."), TotalBytes: space.TotalBytes,
			FreeBytes: space.FreeBytes - min(space.FreeBytes, n.opt.ReserveBytes)})
	}
}

// checkPoolMove returns an error unless it is this replica's turn to move, and the pool has space for it.
func (n *Node) checkPoolMove(g *local.Replica, to *pool.Pool, needBytes uint64) error {
	st := n.Status(n.env.Context())
	switch next := status.NextToChangePool(&st, volume.ID(g.ID), to.Name); next {
	case n.identity.Name:
		return placement.CheckSpaceForMove(n.poolStatus(to), next, needBytes)
	case "":
		return status.MoveWaits("the volume's replicas are changing")
	default:
		return status.MoveWaits("the replica on " + next + " moves first")
	}
}

// checkReplicaStop returns an error unless a volume can do without this replica for a moment. Its only replica
// may stop too: the guests then wait.
func (n *Node) checkReplicaStop(ctx context.Context, g *local.Replica) error {
	if len(g.Voters().All()) == 1 {
		return nil
	}
	return status.CheckSwitch(new(n.confirmedStatus(ctx)), volume.ID(g.ID), n.id)
}
