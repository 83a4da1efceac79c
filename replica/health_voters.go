package replica

import (
	"maps"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
)

// reportGroup describes a group that this node leads.
func (n *Node) reportGroup(g *local.Replica, st *group.Status) status.GroupReport {
	r := status.GroupReport{Term: st.Term, Voters: g.Voters()}
	for _, id := range slices.Sorted(maps.Keys(st.Members)) {
		if g.ID == cluster.Group && id != n.id && status.StateOf(st.Members[id]) != UpToDate {
			r.Lagging = append(r.Lagging, id)
		}
	}
	return r
}

// reportOnGroup returns the best knowledge of a group's configuration. It never blocks. The sources
// are, in this order:
//
//  1. The recent report of a connected leader, unless this node knows a later term.
//  2. The local member's configuration, which is outdated while that member catches up.
//  3. The cluster state. Only a witness or a node without a replica needs it, and only while the
//     leader is unreachable or runs a release that reports no voters.
func (n *Node) reportOnGroup(s *cluster.State, id uint64) (best status.GroupReport) {
	if g := n.replicas.Get(id); g != nil {
		if best = (status.GroupReport{Term: g.Term(), Voters: g.Voters()}); g.Leader() == n.id {
			return best
		}
	}
	for _, m := range s.Nodes {
		r, _ := n.peers.Recent(m.ID)
		if led, ok := r.Groups[id]; ok && led.Term >= best.Term && n.net.Connected(m.ID) {
			best = led
		}
	}
	if len(best.Voters.Incoming) == 0 {
		best.Voters = quorum.Of(status.ExpectedVoters(s, id))
	}
	return best
}

// reach describes which voters of a group this node is connected to.
type reach struct {
	voters, reached []uint64
	diskless        []uint64 // the voters that run without their data disks
	majority        bool     // reached is a majority
	cutOff          bool     // reached has been no majority for cutOffTime
	lacksDisks      bool     // it would be one with diskless
}

// reachOf returns this node's reach in a group. The node itself counts unless its replica of the
// volume is out of service. No diskless node counts. It never blocks.
func (n *Node) reachOf(id uint64) reach {
	s := n.cluster.State()
	voters := n.reportOnGroup(&s, id).Voters
	r := reach{voters: voters.All()}
	var recently []uint64 // not connected, but for less than cutOffTime
	for _, node := range r.voters {
		switch {
		case n.isDiskless(node):
			r.diskless = append(r.diskless, node)
		case node == n.id && id != cluster.Group && n.replicas.Get(id) == nil:
		case node == n.id || n.net.Connected(node):
			r.reached = append(r.reached, node)
		case n.peers.Absence(node) < cutOffTime:
			recently = append(recently, node)
		}
	}
	r.majority = voters.HasMajority(r.reached)
	r.lacksDisks = !r.majority && voters.HasMajority(slices.Concat(r.reached, r.diskless))
	r.cutOff = len(r.voters) > 0 && !voters.HasMajority(append(recently, r.reached...))
	return r
}
