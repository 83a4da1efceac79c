package replica

import (
	"context"
	"fmt"

	"trinas/replica/internal/status"
)

// StopBlockers lists everything that would be blocked if the named node stopped now. The name ""
// means this node. It queries all nodes, and relies only on those that answer.
func (n *Node) StopBlockers(ctx context.Context, name string) ([]Blocker, error) {
	s := n.cluster.State()
	if name == "" {
		name = n.identity.Name
	}
	stopping := n.id
	if m := s.NodeNamed(name); m != nil {
		stopping = m.ID
	} else if name != n.identity.Name {
		return nil, fmt.Errorf("no node is named %q (see trinas node list)", name)
	}
	if len(s.Nodes) == 0 {
		return []Blocker{{Reason: "this node has not heard from the cluster yet"}}, nil
	}
	return status.StopBlockers(new(n.confirmedStatus(ctx)), stopping), nil
}

// confirmedStatus queries all nodes, and shows those that do not answer as unreachable.
func (n *Node) confirmedStatus(ctx context.Context) Status {
	fresh := n.peers.GatherPatiently(ctx)
	st := n.status(fresh)
	for i := range st.Nodes {
		_, answered := fresh[st.Nodes[i].ID]
		st.Nodes[i].Connected = st.Nodes[i].Connected && (answered || st.Nodes[i].ID == n.id)
	}
	return st
}
