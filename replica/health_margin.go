package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/text"
)

// Margin is the remaining fault tolerance. Any MayFail more nodes can fail, and guests continue
// without losing acknowledged writes.
type Margin struct {
	MayFail int    `json:"may_fail"`
	Reason  string `json:"reason,omitempty"` // why MayFail is not higher; "" at full redundancy
}

// String describes the margin in one line.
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

// Known reports whether the margin is set. It is not set in the status of an older agent.
func (m Margin) Known() bool { return m != Margin{} }

// brokenLink is a pair of nodes in which the first cannot reach the second. Both may reach a third node,
// but they could not continue without it.
type brokenLink [2]string

// connectedWith reports whether messages pass in both directions between this node and another.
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

// gaps returns the gaps between other nodes, according to their reports.
func (n *Node) gaps(s *cluster.State) (gaps []brokenLink) {
	for _, m := range s.Nodes {
		r, _ := n.recent(m.ID)
		for _, id := range without(r.Misses, n.id) {
			gaps = append(gaps, brokenLink{m.Name, n.nameOf(id)})
		}
	}
	return gaps
}

// faultyLinks returns the links that carry only small messages, including this node's own. They
// count as gaps, because the two nodes could not replicate to each other.
func (n *Node) faultyLinks(s *cluster.State) (gaps []brokenLink) {
	for _, m := range s.Nodes {
		r, _ := n.recent(m.ID)
		if m.ID == n.id {
			r.Impaired = n.impaired()
		}
		for _, id := range r.Impaired {
			gaps = append(gaps, brokenLink{m.Name, n.nameOf(id)})
		}
	}
	return gaps
}

// reachedBy returns the names of the connected nodes that still reach node, according to reports
// received since this node lost contact with it.
func (n *Node) reachedBy(s *cluster.State, node uint64) (names []string) {
	now := n.opt.Clock()
	lost := now - n.sessions.age(node, now)
	if n.net.Connected(node) { // in one direction only
		lost = now - reportTTL
	}
	for _, m := range s.Nodes {
		n.peerReports.mu.Lock()
		r, when := n.peerReports.by[m.ID], n.peerReports.when[m.ID]
		n.peerReports.mu.Unlock()
		// The field Misses was introduced with witnesses, and lists only members. Members is not
		// retained from a witness's report.
		knows := featureWitnesses.shownBy(m.ID, r) && (m.Witness || slices.ContainsFunc(r.Members, func(o cluster.Member) bool { return o.ID == node }))
		if m.ID != node && knows && !slices.Contains(r.Misses, node) && when >= max(lost, now-reportTTL) && n.net.Connected(m.ID) {
			names = append(names, m.Name)
		}
	}
	return names
}

// apart removes nodes from good until the remaining ones all reach each other. It returns one
// reason for each removed node.
func apart(good map[string]bool, gaps []brokenLink) (why []string) {
	for _, g := range gaps {
		if good[g[0]] && good[g[1]] {
			good[g[1]] = false
			why = append(why, g[0]+" does not reach "+g[1])
		}
	}
	return why
}

// findMargins computes how many more nodes may fail: for each volume, and for the cluster, which
// gets the minimum over the volumes and the cluster group. gaps lists the pairs of nodes in which
// one does not reach the other.
func (st *Status) findMargins(gaps []brokenLink) {
	st.Margin = st.ownMargin(gaps)
	for i := range slices.Backward(st.Volumes) { // backward, so that the first volume wins a tie
		v := &st.Volumes[i]
		v.Margin = st.marginOf(v, gaps)
		if m := v.Margin; m.MayFail < st.Margin.MayFail || m.MayFail == st.Margin.MayFail && m.Reason != "" {
			st.Margin = m
		}
	}
}

// spare returns how many of the good voters can fail while a majority of all voters remains.
func spare(good, voters int) int { return max(0, good-(voters/2+1)) }

// clusterVoters returns the voters of the cluster group.
func (st *Status) clusterVoters() []NodeStatus {
	voters := slices.DeleteFunc(slices.Clone(st.Nodes), func(n NodeStatus) bool { return n.Joining || n.Lost })
	if keepers := slices.DeleteFunc(slices.Clone(voters), func(n NodeStatus) bool { return n.Witness }); len(keepers)%2 == 1 {
		return keepers
	}
	return voters
}

// ownMargin returns the margin of the cluster group. Without that group no guest disk can be
// created, and an agent that starts cannot serve.
func (st *Status) ownMargin(gaps []brokenLink) Margin {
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

// tooFew describes the nodes that must join before the cluster can tolerate a failure. It returns
// "" if there are enough.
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

func (st *Status) marginOf(v *VolumeStatus, gaps []brokenLink) Margin {
	switch {
	case v.Newest != "":
		return Margin{Reason: fmt.Sprintf("volume %s waits for %s, which alone has its newest writes", v.Name, v.Newest)}
	case v.Primary == "":
		return Margin{Reason: fmt.Sprintf("volume %s has no primary", v.Name)}
	case len(v.Replicas) == 1:
		return Margin{Reason: fmt.Sprintf("volume %s is on %s alone; %s", v.Name, v.Primary, cmp.Or(st.tooFew(), "see trinas volume replicas"))}
	}
	// While a volume moves, all replicas count as voters, although some have no vote yet. The
	// margin is thus never overstated.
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

// troubleOf returns the reason why a volume cannot rely on a replica, or "" if it can.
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
