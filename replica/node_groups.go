package replica

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// This file keeps the table of the groups that are open on this node.

func (n *Node) group(id uint64) *replica {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.groups[id]
}

// leads reports whether this node is the group's leader.
func (n *Node) leads(id uint64) bool {
	g := n.group(id)
	return g != nil && g.Leads()
}

// leaderOf returns the leader of a group. It returns 0 if there is none, or if this node is not a
// member of the group.
func (n *Node) leaderOf(id uint64) uint64 {
	if n.IsWitness() {
		return n.witness.Leader(id)
	}
	if g := n.group(id); g != nil {
		return g.Leader()
	}
	return 0
}

func (n *Node) setGroup(g *replica) {
	n.mu.Lock()
	n.groups[g.ID] = g
	n.ordered = nil
	n.mu.Unlock()
}

// forgetGroup removes a group from the node. The caller must hold mu.
func (n *Node) forgetGroup(id uint64) {
	delete(n.groups, id)
	n.ordered = nil
}

// groupList returns the current groups, sorted by ID. It is called many times a second, so all
// callers share the slice and must not modify it.
func (n *Node) groupList() []*replica {
	n.mu.RLock()
	now := n.ordered
	n.mu.RUnlock()
	if now != nil {
		return now
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ordered = slices.SortedFunc(maps.Values(n.groups), func(a, b *replica) int { return cmp.Compare(a.ID, b.ID) })
	return n.ordered
}

// route returns this node's replica of a volume if that is in service, and otherwise the other data
// nodes that have one. The list is empty if the only replica is local and is not yet open or is out
// of service; the request then waits. route returns ErrNoVolume only after this node has caught up
// with the cluster state, because a node that has just started may not know the volume yet.
func (n *Node) route(ctx context.Context, vol volume.ID) (*replica, []uint64, error) {
	if g := n.group(uint64(vol)); g != nil && g.Volume != nil {
		return g, nil, nil
	}
	if n.IsWitness() {
		return nil, nil, ErrWitness
	}
	for asked := false; ; asked = true {
		select {
		case <-n.env.Closing():
			return nil, nil, group.ErrClosed
		default:
		}
		s := n.cluster.State()
		i := slices.IndexFunc(s.Volumes, func(v cluster.Volume) bool { return v.ID == vol })
		if i >= 0 {
			return nil, quorum.Without(s.DataNodes(s.Volumes[i].Replicas), n.id), nil
		}
		if asked {
			return nil, nil, ErrNoVolume
		}
		if err := n.cluster.CatchUp(ctx); err != nil {
			return nil, nil, err
		}
	}
}
