package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"trinas/replica"
)

// This file has trinas pool move in the mixed simulation.

// changePoolDisk moves a node's pool to a disk at another mount point, and from there to a third disk at its own,
// where the other faults expect it. A failure of the disk at its own hits first an old disk, and then a new one.
func (m *mixed) changePoolDisk() {
	if len(m.pools.named) == 0 {
		return
	}
	const spare = "spare"
	id := m.dataNode("node")
	pool := m.namedPoolOf(id)
	m.movePoolDir(id, pool, pool, spare)
	m.movePoolDir(id, pool, spare, pool)
}

// movePoolDir moves a pool from one mount point to a new disk at another, beside a fault. It expects that nothing is
// left on the old disk.
func (m *mixed) movePoolDir(id uint64, pool, from, to string) {
	m.awaitHealthy(id%m.dataNodes + 1)
	m.c.mount(id, to, m.c.newPoolDisk(id))
	hasMoved := func(p replica.PoolStatus) bool { return p.Name == pool && p.Path == PoolPath(to) }
	m.awaitAfterMoves("a pool's move to another disk is refused", func() string {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := m.c.Node(id).MovePool(ctx, pool, PoolPath(to)); err != nil && !slices.ContainsFunc(m.c.Node(id).Pools(), hasMoved) {
			return err.Error()
		}
		return ""
	})
	m.tell("pool %s on node %d moves from %s to %s", pool, id, PoolPath(from), PoolPath(to))
	isVacating := func() bool {
		return slices.ContainsFunc(m.c.Node(id).Pools(), func(p replica.PoolStatus) bool { return p.Name == pool+replica.VacatedPoolSuffix })
	}
	if m.pause("interrupt-after", 3*time.Second); isVacating() {
		m.interruptPoolDirMove(id, pool)
		// A move that has failed is not listed until it begins again, and then needs moveLimit.
		m.awaitProgress("a pool's move to another disk does not resume", func() string {
			isMoving := func(r replica.ReplicaStatus) bool { return r.PoolMove != nil }
			if isVacating() && !slices.ContainsFunc(m.volumeStatus().Replicas, isMoving) {
				return fmt.Sprint(m.c.Node(id).Pools())
			}
			return ""
		})
	}
	m.awaitAfterMoves("the old disk of a pool stays in use", func() string {
		if isVacating() {
			return fmt.Sprint(m.c.Node(id).Pools(), describeMoves(m.volumeStatus()))
		}
		return ""
	})
	if left := filesBelow(m.c.mount(id, from, nil).FS(), "."); len(left) > 0 {
		m.t.Errorf("the old disk of pool %s on node %d has %q", pool, id, left)
	}
	m.watch.reached(poolChangedDisk)
}

func (m *mixed) interruptPoolDirMove(id uint64, pool string) {
	switch pick(m.fault, "by", "nothing", "outage", "outage-of-all", "hand-over", "pool-fails") {
	case "nothing":
		return
	case "outage":
		m.outage(m.fault.duration("off", 0, 2*time.Second), id)
	case "outage-of-all":
		m.outage(m.fault.duration("off", 0, 2*time.Second), nodesUpTo(m.size)...)
	case "hand-over":
		m.handOver(id)
	case "pool-fails":
		f := m.failPool(id, pool)
		m.pause("for", 12*time.Second)
		f.repair()
	}
	m.watch.reached(diskChangeInterrupted)
}

// moveLimit bounds a replica's move. At the lowest rate it gains only slowly on the guests' writes, and the agent
// reports it as stuck after this time.
const moveLimit = 5 * time.Minute

// awaitAfterMoves is awaitProgress for what has to wait for the replicas' moves. They move in turn, so each has
// moveLimit for that. Meanwhile the volume keeps its pool.
func (m *mixed) awaitAfterMoves(failure string, obstacle func() string) {
	m.pools.staying.Store(true)
	defer m.pools.staying.Store(false)
	for i := range m.dataNodes {
		m.awaitWithin(moveLimit, "a replica's move does not end", func() string {
			if status := m.volumeStatus(); status.Replicas[i].PoolMove != nil {
				return fmt.Sprint(describeMoves(status))
			}
			return ""
		})
	}
	m.awaitProgress(failure, obstacle)
}
