package replica

import (
	"context"
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/group"
)

// A node hears of what the cluster has decided with the next heartbeat, and later if it was away. Commands are typed on any node, and scripts do
// not wait between two. So a command that changes the cluster's state is judged by the current one.

// catchUp returns once this node knows all that the cluster had decided before the call.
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

// currentState is the cluster's state with all that was decided before the call. It needs a majority.
func (n *Node) currentState(ctx context.Context) (cluster.State, error) {
	if err := n.catchUp(ctx); err != nil {
		return cluster.State{}, err
	}
	return n.cluster.State(), nil
}

// currentVolume is currentState, and what that says of a volume.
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

// currentNode is currentState, and what that says of a node.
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

// findVolume gives what the cluster's state says of a volume. That there is none is only said once this
// node has caught up with the others: after a start it may not have heard of it yet.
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
