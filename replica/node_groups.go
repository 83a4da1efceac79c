package replica

import (
	"context"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// leaderOf returns the leader of a group. It returns 0 if there is none, or if this node is not a
// member of the group.
func (n *Node) leaderOf(id uint64) uint64 {
	if n.IsWitness() {
		return n.witness.Leader(id)
	}
	if g := n.replicas.Get(id); g != nil {
		return g.Leader()
	}
	return 0
}

// route returns this node's replica of a volume if that is in service, and otherwise the other data
// nodes that have one. The list is empty if the only replica is local and is not yet open or is out
// of service; the request then waits. route returns ErrNoVolume only after this node has caught up
// with the cluster state, because a node that has just started may not know the volume yet.
func (n *Node) route(ctx context.Context, vol volume.ID) (*local.Replica, []uint64, error) {
	if g := n.replicas.OfVolume(vol); g != nil {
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
