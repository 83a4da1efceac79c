package replica

import (
	"context"
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/group"
)

// A node learns of a committed cluster command with the next heartbeat, or later if it was
// disconnected. Admins type commands on any node, and scripts do not pause between commands. So a
// command that changes the cluster state is validated against the current state, not against a
// local copy that may be stale.

// catchUp returns once this node's cluster state includes everything that was committed before the
// call.
func (n *Node) catchUp(ctx context.Context) error {
	if n.IsWitness() {
		return n.mirror(ctx, true)
	}
	g := n.group(cluster.Group)
	if g == nil {
		return group.ErrClosed
	}
	return g.CatchUp(ctx)
}

// currentState returns the cluster state, including everything that was committed before the call.
// It needs a majority.
func (n *Node) currentState(ctx context.Context) (cluster.State, error) {
	if err := n.catchUp(ctx); err != nil {
		return cluster.State{}, err
	}
	return n.cluster.State(), nil
}

// currentVolume returns the result of currentState and the named volume in that state.
func (n *Node) currentVolume(ctx context.Context, name string) (cluster.State, *cluster.Volume, error) {
	s, err := n.currentState(ctx)
	if err != nil {
		return s, nil, fmt.Errorf("volume %q: %w", name, err)
	}
	if v := s.Volume(name); v != nil {
		return s, v, nil
	}
	return s, nil, noVolume(name)
}

// currentNode returns the result of currentState and the named member in that state.
func (n *Node) currentNode(ctx context.Context, name string) (cluster.State, *cluster.Member, error) {
	s, err := n.currentState(ctx)
	if err != nil {
		return s, nil, fmt.Errorf("node %q: %w", name, err)
	}
	if m := s.NodeNamed(name); m != nil {
		return s, m, nil
	}
	return s, nil, fmt.Errorf("no node is named %q (see trinas node list)", name)
}

// findVolume looks a volume up in the local cluster state. It reports a missing volume only after
// catching up with the cluster, because a node that has just started may not know the volume yet.
func (n *Node) findVolume(ctx context.Context, name string) (*cluster.Volume, error) {
	for asked := false; ; asked = true {
		state := n.cluster.State()
		if v := state.Volume(name); v != nil {
			return v, nil
		}
		if asked {
			return nil, noVolume(name)
		}
		if err := n.catchUp(ctx); err != nil {
			return nil, fmt.Errorf("volume %q is not known to this node, which has heard from no majority of the nodes since it started: %w", name, err)
		}
	}
}

func noVolume(name string) error {
	return fmt.Errorf("volume %q: %w (see trinas volume list)", name, ErrNoVolume)
}
