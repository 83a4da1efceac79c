package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Blocker is a volume, or the cluster state, that would be unavailable if a node stopped now.
type Blocker struct {
	// Volume is "" for the cluster state, without which a restarted agent cannot serve.
	Volume string `json:"volume,omitempty"`
	Reason string `json:"reason"`
	// Permanent means that waiting does not help, because there are too few replicas or nodes.
	Permanent bool `json:"permanent,omitempty"`
}

// String describes the blocker in one sentence.
func (b Blocker) String() string {
	if b.Volume == "" {
		return "the cluster's state would have no majority: " + b.Reason
	}
	return fmt.Sprintf("volume %s would be blocked: %s", b.Volume, b.Reason)
}

// StopBlockers lists everything that would be blocked if the named node stopped now. The name ""
// means this node. It queries all nodes, and relies only on those that answer.
func (n *Node) StopBlockers(ctx context.Context, name string) ([]Blocker, error) {
	s := n.cluster.State()
	if name == "" {
		name = n.identity.Name
	}
	if s.NodeNamed(name) == nil && name != n.identity.Name {
		return nil, fmt.Errorf("no node is named %q (see trinas node list)", name)
	}
	if len(s.Nodes) == 0 {
		return []Blocker{{Reason: "this node has not heard from the cluster yet"}}, nil
	}
	fresh := n.gatherReports(ctx, gatherWait, gatherWait)
	st := n.status(fresh)
	for i := range st.Nodes {
		_, answered := fresh[st.Nodes[i].ID]
		st.Nodes[i].Connected = st.Nodes[i].Connected && (answered || st.Nodes[i].ID == n.id)
	}
	gaps := append(n.gaps(&s), n.faultyLinks(&s)...)
	forgetful := func(node string) bool {
		id := st.node(node).ID
		return fresh[id].Forgot || id == n.id && n.hasLostState()
	}
	return st.stopBlockers(name, gaps, forgetful), nil
}

func (st *Status) stopBlockers(stopping string, gaps []brokenLink, forgetful func(node string) bool) []Blocker {
	blockers := []Blocker{}
	// check adds a blocker if a group would lose its majority. troubles holds the reason for each
	// voter that cannot be relied on.
	check := func(volume string, voters []string, troubles map[string]string) {
		if !slices.Contains(voters, stopping) {
			return
		}
		var why []string
		good := map[string]bool{}
		for _, node := range voters {
			switch {
			case node == stopping:
			case !st.node(node).Connected:
				why = append(why, node+" is unreachable")
			case troubles[node] != "":
				why = append(why, troubles[node])
			case forgetful(node):
				why = append(why, node+" was restored from a backup and has no vote yet")
			default:
				good[node] = true
			}
		}
		why = append(why, apart(good, gaps)...)
		switch majority := len(voters)/2 + 1; {
		case len(voters)-1 < majority:
			blockers = append(blockers, Blocker{Volume: volume, Reason: "it needs all of its nodes: " + strings.Join(voters, ", "), Permanent: true})
		case len(voters)-1-len(why) < majority:
			blockers = append(blockers, Blocker{Volume: volume, Reason: strings.Join(why, ", and ")})
		}
	}
	for i := range st.Volumes {
		v := &st.Volumes[i]
		var voters []string
		troubles := map[string]string{}
		for _, r := range v.Replicas {
			voters, troubles[r.Node] = append(voters, r.Node), st.replicaTrouble(v, r)
		}
		check(v.Name, voters, troubles)
	}
	var voters []string
	for _, n := range st.clusterVoters() {
		voters = append(voters, n.Name)
	}
	if len(voters) > 1 { // in a single-node cluster no other node is affected
		check("", voters, nil)
	}
	return blockers
}
