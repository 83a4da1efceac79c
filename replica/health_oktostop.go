package replica

import (
	"context"
	"fmt"
	"sync"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// StopBlockers lists everything that would be blocked if the named node stopped now. The name ""
// means this node. It queries all nodes, and relies only on those that answer. They first probe their
// disks, which wakes those that sleep.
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
	n.probeAllDisks(ctx)
	return status.StopBlockers(new(n.confirmedStatus(ctx)), stopping), nil
}

// probeAllDisks has all nodes probe their disks, so that their next reports show one that has died while it was
// idle. It leaves half of ctx's time to those reports.
func (n *Node) probeAllDisks(ctx context.Context) {
	timeout := pool.SpinUpTimeout
	if deadline, has := ctx.Deadline(); has {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var all sync.WaitGroup
	for id, r := range n.peers.Gather(ctx) { // a frozen node would take the whole time
		if len(r.Pools) > 1 {
			all.Go(func() { _, _ = n.net.Call(ctx, id, []byte{call.ProbeDisks}) }) // an older release refuses it
		}
	}
	n.pools.ProbeDisks(ctx)
	all.Wait()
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

// checkReplicaStop returns an error unless a volume can do without this replica for a moment. Its only replica
// may stop too: the guests then wait.
func (n *Node) checkReplicaStop(ctx context.Context, g *local.Replica) error {
	if len(g.Voters().All()) == 1 {
		return nil
	}
	return status.CheckSwitch(new(n.confirmedStatus(ctx)), volume.ID(g.ID), n.id)
}
