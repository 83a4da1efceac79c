package service

import (
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
)

// Group returns the best knowledge of a group's configuration. It never blocks. The sources
// are, in this order:
//
//  1. The recent report of a connected leader, unless this node knows a later term.
//  2. The local member's configuration, which is outdated while that member catches up.
//  3. The cluster state. Only a witness or a node without a replica needs it, and only while the
//     leader is unreachable or runs a release that reports no voters.
func (c *Checker) Group(s *cluster.State, id uint64) (best status.GroupReport) {
	if g := c.Replicas.Get(id); g != nil {
		if best = (status.GroupReport{Term: g.Term(), Voters: g.Voters()}); g.Leader() == c.Self {
			return best
		}
	}
	for _, m := range s.Nodes {
		r, _ := c.Peers.Recent(m.ID)
		if led, ok := r.Groups[id]; ok && led.Term >= best.Term && c.Net.Connected(m.ID) {
			best = led
		}
	}
	if len(best.Voters.Incoming) == 0 {
		best.Voters = quorum.Of(status.ExpectedVoters(s, id))
	}
	return best
}

// Reach describes which voters of a group this node is connected to.
type Reach struct {
	Voters, Reached []uint64
	diskless        []uint64 // the voters that run without their data disks
	Majority        bool     // Reached is a majority
	CutOff          bool     // Reached has been no majority for cutOffTime
	lacksDisks      bool     // it would be one with diskless
}

// ReachOf returns this node's reach in a group. The node itself counts unless its replica of the
// volume is out of service. No diskless node counts. It never blocks.
func (c *Checker) ReachOf(id uint64) Reach {
	s := c.Cluster.State()
	voters := c.Group(&s, id).Voters
	r := Reach{Voters: voters.All()}
	var recently []uint64 // not connected, but for less than cutOffTime
	for _, node := range r.Voters {
		switch {
		case c.Peers.IsDiskless(node):
			r.diskless = append(r.diskless, node)
		case node == c.Self && id != cluster.Group && c.Replicas.Get(id) == nil:
		case node == c.Self || c.Net.Connected(node):
			r.Reached = append(r.Reached, node)
		case c.Peers.Absence(node) < cutOffTime:
			recently = append(recently, node)
		}
	}
	r.Majority = voters.HasMajority(r.Reached)
	r.lacksDisks = !r.Majority && voters.HasMajority(slices.Concat(r.Reached, r.diskless))
	r.CutOff = len(r.Voters) > 0 && !voters.HasMajority(append(recently, r.Reached...))
	return r
}
