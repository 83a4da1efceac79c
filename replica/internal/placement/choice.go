package placement

import (
	"cmp"
	"math"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// choose returns the best node to take over the replica of v on node from, or 0 if there is none.
func (p *Planner) choose(s cluster.State, v *cluster.Volume, from uint64, reports func() map[uint64]status.Report) uint64 {
	if _, unknown := p.sizeOf(v.ID); unknown != nil || pool.Of(v) != pool.Default {
		reports() // only they show the size, and which nodes have that pool
	}
	for _, id := range p.candidates(s, v, from) {
		if p.cleared(id, v.ID, reports()) {
			return id
		}
	}
	return 0
}

// cleared reports whether a node that is not a replica of a volume has removed the remains of any
// failed replica of it. A node with such remains could not distinguish a new assignment from its
// old one, and the move to that node would never finish.
func (p *Planner) cleared(id uint64, v volume.ID, reports map[uint64]status.Report) bool {
	if id == p.Self {
		return p.Supervisor.FailureOf(v) == nil
	}
	r, answered := reports[id]
	_, failed := r.Failed[v]
	return answered && !failed
}

// candidates returns the nodes that could take over the replica of v on node from, or hold
// an additional replica if from is 0. They have space for it. The best node comes first and the witness
// last. A node that is leaving the volume is a candidate too: it would keep its own replica.
func (p *Planner) candidates(s cluster.State, v *cluster.Volume, from uint64) []uint64 {
	ids := p.rank(s, pool.Of(v))
	if w := s.Witness(); w != nil && s.TakesWitness(quorum.Without(v.Replicas, from)) {
		ids = append(ids, w.ID)
	}
	return slices.DeleteFunc(ids, func(id uint64) bool {
		m := s.Node(id)
		return m.Leaving || m.Pending != 0 || slices.Contains(v.Replicas, id) || !p.canStore(id) ||
			p.checkNewReplica(s, v, id, forRebuild) != nil
	})
}

// freeSpaceSteps is the granularity at which free space is compared: eighths of the largest free space
// of any node. Nodes with about the same free space are ranked by their load.
const freeSpaceSteps = 8

// rank orders the data nodes that can use a pool by preference for a new replica there. The
// criteria are, in this order:
//   - a pool that is not full;
//   - more free space, in eighths (freeSpaceSteps);
//   - fewer replicas;
//   - a lower loadScore, which reflects health and activity;
//   - this node, because the admin is working on it, and then connected nodes.
//
// A node that has not reported its free space, such as one of an older version, is assumed to have
// the most.
func (p *Planner) rank(s cluster.State, poolName string) []uint64 {
	load := map[uint64]int{}
	for _, v := range s.Volumes {
		for _, id := range v.Replicas {
			load[id]++
		}
	}
	away := func(id uint64) int {
		switch {
		case id == p.Self:
			return 0
		case p.Net.Connected(id):
			return 1
		}
		return 2
	}
	ids := make([]uint64, 0, len(s.Nodes))
	free, most := map[uint64]uint64{}, uint64(1)
	for _, m := range s.Joined() {
		if m.Witness || p.checkPool(poolName, m.ID) != nil {
			continue
		}
		ids = append(ids, m.ID)
		if ps, known := p.spaceOn(m.ID, poolName); known {
			free[m.ID], most = ps.FreeBytes, max(most, ps.FreeBytes)
		} else {
			free[m.ID] = math.MaxUint64
		}
	}
	full := func(id uint64) int {
		switch f := free[id]; {
		case f == 0:
			return 2 * freeSpaceSteps
		case f >= most:
			return 0
		default:
			return freeSpaceSteps - int(f/(most/freeSpaceSteps+1))
		}
	}
	slices.SortStableFunc(ids, func(a, b uint64) int {
		return cmp.Or(full(a)-full(b), load[a]-load[b], p.LoadScore(a)-p.LoadScore(b), away(a)-away(b))
	})
	return ids
}
