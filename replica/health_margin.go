package replica

import (
	"slices"

	"trinas/replica/cluster"
)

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
