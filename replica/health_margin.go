package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/text"
)

// Margin is what may still fail: so many more nodes, whichever they are, and guests go on with all that was acknowledged.
type Margin struct {
	MayFail int    `json:"may_fail"`
	Reason  string `json:"reason,omitempty"` // why no more may; "" where there are all that there should be
}

// String says it in one line.
func (m Margin) String() string {
	line := fmt.Sprintf("%d more nodes may fail", m.MayFail)
	switch m.MayFail {
	case 0:
		line = "no node may fail"
	case 1:
		line = "one more node may fail"
	}
	if m.Reason != "" {
		line += ": " + m.Reason
	}
	return line
}

// Known is false in what an older agent has told.
func (m Margin) Known() bool { return m != Margin{} }

// gap is two nodes of which the first does not reach the second. Each may be in touch with a third one, and still they could not go on without that.
type gap [2]string

// connectedWith reports whether messages get there and back.
func (n *Node) connectedWith(node uint64) bool {
	return node == n.id || n.net.Connected(node) && n.net.Reached(node)
}

func (n *Node) misses(s *cluster.State) (nodes []uint64) {
	for _, m := range s.Nodes {
		if !n.connectedWith(m.ID) {
			nodes = append(nodes, m.ID)
		}
	}
	return nodes
}

// gaps are those between other nodes, as these have told.
func (n *Node) gaps(s *cluster.State) (gaps []gap) {
	for _, m := range s.Nodes {
		r, _ := n.recent(m.ID)
		for _, id := range without(r.Misses, n.id) {
			gaps = append(gaps, gap{m.Name, n.nameOf(id)})
		}
	}
	return gaps
}

// faultyLinks are gaps too, but for small messages: the nodes could not replicate to each other. This node's own are among them.
func (n *Node) faultyLinks(s *cluster.State) (gaps []gap) {
	for _, m := range s.Nodes {
		r, _ := n.recent(m.ID)
		if m.ID == n.id {
			r.Impaired = n.impaired()
		}
		for _, id := range r.Impaired {
			gaps = append(gaps, gap{m.Name, n.nameOf(id)})
		}
	}
	return gaps
}

// reachedBy names the connected nodes that have told, since this one lost a node, that they still reach it.
func (n *Node) reachedBy(s *cluster.State, node uint64) (names []string) {
	now := n.opt.Clock()
	lost := now - n.sessions.age(node, now)
	if n.net.Connected(node) { // in one direction
		lost = now - heardKeep
	}
	for _, m := range s.Nodes {
		n.peerReports.mu.Lock()
		r, when := n.peerReports.by[m.ID], n.peerReports.when[m.ID]
		n.peerReports.mu.Unlock()
		// Misses came with witnesses, and lists members only. Of a witness's report Members is not kept.
		knows := featureWitnesses.shownBy(m.ID, r) && (m.Witness || slices.ContainsFunc(r.Members, func(o cluster.Member) bool { return o.ID == node }))
		if m.ID != node && knows && !slices.Contains(r.Misses, node) && when >= max(lost, now-heardKeep) && n.net.Connected(m.ID) {
			names = append(names, m.Name)
		}
	}
	return names
}

// apart gives a reason for each of the good nodes that has to be left out, so that the rest reach each other.
func apart(good map[string]bool, gaps []gap) (why []string) {
	for _, g := range gaps {
		if good[g[0]] && good[g[1]] {
			good[g[1]] = false
			why = append(why, g[0]+" does not reach "+g[1])
		}
	}
	return why
}

// findMargins gives each volume its margin, and the cluster the least of these and of its own group's.
func (st *Status) findMargins(gaps []gap) {
	st.Margin = st.ownMargin(gaps)
	for i := range slices.Backward(st.Volumes) { // of equal ones the first is named
		v := &st.Volumes[i]
		v.Margin = st.marginOf(v, gaps)
		if m := v.Margin; m.MayFail < st.Margin.MayFail || m.MayFail == st.Margin.MayFail && m.Reason != "" {
			st.Margin = m
		}
	}
}

// spare is how many of the good ones among some voters a majority can do without.
func spare(good, voters int) int { return max(0, good-(voters/2+1)) }

// clusterVoters are the nodes that vote in the cluster's group.
func (st *Status) clusterVoters() []NodeStatus {
	voters := slices.DeleteFunc(slices.Clone(st.Nodes), func(n NodeStatus) bool { return n.Joining || n.Lost })
	if keepers := slices.DeleteFunc(slices.Clone(voters), func(n NodeStatus) bool { return n.Witness }); len(keepers)%2 == 1 {
		return keepers
	}
	return voters
}

// ownMargin is that of the cluster's group. Without it no guest's disk is made, and an agent that starts serves nobody.
func (st *Status) ownMargin(gaps []gap) Margin {
	voters := st.clusterVoters()
	var why []string
	good := map[string]bool{}
	for _, n := range voters {
		if good[n.Name] = n.Connected; !n.Connected {
			why = append(why, n.Name+" is not connected")
		}
	}
	why = append(why, apart(good, gaps)...)
	return Margin{MayFail: spare(len(voters)-len(why), len(voters)), Reason: cmp.Or(strings.Join(why, ", "), st.tooFew())}
}

// tooFew says which nodes the cluster lacks to do without one; "": none.
func (st *Status) tooFew() string {
	keepers, witness := 0, false
	for _, n := range st.Nodes {
		switch {
		case n.Joining || n.Lost:
		case n.Witness:
			witness = true
		default:
			keepers++
		}
	}
	switch {
	case keepers == 1 && witness:
		return "a second node with data has to join (trinas token)"
	case keepers == 1:
		return "a second node has to join, and a third one or a witness (trinas token)"
	case keepers == 2 && !witness:
		return "two nodes need each other until a third one or a witness has joined (trinas token)"
	}
	return ""
}

func (st *Status) marginOf(v *VolumeStatus, gaps []gap) Margin {
	switch {
	case v.Newest != "":
		return Margin{Reason: fmt.Sprintf("volume %s waits for %s, which alone has its newest writes", v.Name, v.Newest)}
	case v.Primary == "":
		return Margin{Reason: fmt.Sprintf("volume %s has no primary", v.Name)}
	case len(v.Replicas) == 1:
		return Margin{Reason: fmt.Sprintf("volume %s is on %s alone; %s", v.Name, v.Primary, cmp.Or(st.tooFew(), "see trinas volume replicas"))}
	}
	// While a volume moves, all count as voters, though some have no vote yet: what is said is never too much.
	var why []string
	good := map[string]bool{}
	for _, r := range v.Replicas {
		trouble := st.troubleOf(v, r)
		if good[r.Node] = trouble == ""; trouble != "" {
			why = append(why, r.Node+" "+trouble)
		}
	}
	why = append(why, apart(good, gaps)...)
	m := Margin{MayFail: spare(len(v.Replicas)-len(why), len(v.Replicas)), Reason: strings.Join(why, ", ")}
	if m.Reason == "" && m.MayFail == 0 {
		m.Reason = fmt.Sprintf("volume %s lacks a replica; %s", v.Name, cmp.Or(st.tooFew(), "see trinas volume rebuild"))
	}
	return m
}

// troubleOf says why a volume cannot count on a replica; "": it can.
func (st *Status) troubleOf(v *VolumeStatus, r ReplicaStatus) string {
	behind := r.LagBytes
	if r.Resync != nil {
		behind = r.Resync.TotalBytes - min(r.Resync.DoneBytes, r.Resync.TotalBytes)
	}
	switch {
	case !slices.ContainsFunc(st.Nodes, func(n NodeStatus) bool { return n.Name == r.Node && n.Connected }):
		return "is not connected"
	case r.State == UpToDate:
		return ""
	case r.State == Failed:
		return "has a failed replica of " + v.Name
	case r.Role == RoleWitness:
		return "does not vote for " + v.Name
	case behind > 0:
		return "is behind by " + text.Bytes(behind)
	}
	return "is not known to have all of " + v.Name
}
