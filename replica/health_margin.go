package replica

import (
	"cmp"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/quorum"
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
func (n *Node) gaps(s *cluster.State) (gaps []quorum.BrokenLink) {
	for _, m := range s.Nodes {
		r, _ := n.recent(m.ID)
		for _, id := range quorum.Without(r.Misses, n.id) {
			gaps = append(gaps, quorum.BrokenLink{m.ID, id})
		}
	}
	return gaps
}

// faultyLinks returns the links that carry only small messages, including this node's own. They
// count as gaps, because the two nodes could not replicate to each other.
func (n *Node) faultyLinks(s *cluster.State) (gaps []quorum.BrokenLink) {
	for _, m := range s.Nodes {
		r, _ := n.recent(m.ID)
		if m.ID == n.id {
			r.Impaired = n.impaired()
		}
		for _, id := range r.Impaired {
			gaps = append(gaps, quorum.BrokenLink{m.ID, id})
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

// findMargins computes how many more nodes may fail: for each volume, and for the cluster, which
// gets the minimum over the volumes and the cluster group. Without the cluster group no guest disk
// can be created, and an agent that starts cannot serve.
func (st *Status) findMargins() {
	t := st.tally(nil, 0)
	st.Margin = Margin{MayFail: max(0, t.safe), Reason: cmp.Or(t.briefly(), st.tooFew())}
	for i := range slices.Backward(st.Volumes) { // backward, so that the first volume wins a tie
		v := &st.Volumes[i]
		v.Margin = st.marginOf(v)
		if m := v.Margin; m.MayFail < st.Margin.MayFail || m.MayFail == st.Margin.MayFail && m.Reason != "" {
			st.Margin = m
		}
	}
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

func (st *Status) marginOf(v *VolumeStatus) Margin {
	switch {
	case v.Newest != "":
		return Margin{Reason: fmt.Sprintf("volume %s waits for %s, which alone has its newest writes", v.Name, v.Newest)}
	case v.Primary == "":
		return Margin{Reason: fmt.Sprintf("volume %s has no primary", v.Name)}
	case len(v.Replicas) == 1:
		return Margin{Reason: fmt.Sprintf("volume %s is on %s alone; %s", v.Name, v.Primary, cmp.Or(st.tooFew(), "see trinas volume replicas"))}
	}
	t := st.tally(v, 0)
	m := Margin{MayFail: max(0, t.safe), Reason: t.briefly()}
	if m.Reason == "" && m.MayFail == 0 {
		m.Reason = fmt.Sprintf("volume %s lacks a replica; %s", v.Name, cmp.Or(st.tooFew(), "see trinas volume rebuild"))
	}
	return m
}
