package replica

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/group"
)

// A node of a version before learns no addresses: it does not find one that was given another, although that one finds it. So neither of them
// should lead: what the older one sends does not arrive, nor do its guests' requests at the other one. Until it is upgraded, that is for nodes that both find.

const (
	unreachedLooks = 8               // looks of maintain in a row that have to show it: two nodes do not connect to each other at the same moment
	yieldAgain     = 2 * time.Second // between two times that others are asked to hand over
)

// oneWayLinks is what a node knows of others that do not find it. maintain's own.
type oneWayLinks struct {
	missed int         // looks in a row that found some
	told   atomic.Bool // in this node's report
	asked  time.Time   // when they were last asked to hand over
}

// watchReach has this node leave the lead to others while one does not find it, and has that one do so too.
func (n *Node) watchReach(ctx context.Context) {
	var blind []uint64
	for id := range n.peers() {
		if n.net.Connected(id) && !n.net.Reached(id) {
			blind = append(blind, id)
		}
	}
	if n.oneWayLinks.missed++; len(blind) == 0 {
		n.oneWayLinks.missed = 0
	}
	missed := n.oneWayLinks.missed >= unreachedLooks
	n.oneWayLinks.told.Store(missed)
	if !missed {
		n.unreached.Store(false)
		return
	}
	if time.Since(n.oneWayLinks.asked) < yieldAgain {
		return
	}
	n.oneWayLinks.asked = time.Now()
	ctx, cancel := context.WithTimeout(ctx, yieldAgain)
	defer cancel()
	reports := n.gatherReports(ctx, leaderWait, leaderWait)
	fit := func(id uint64) bool {
		return featureAddressLog.shownBy(id, reports[id]) && !reports[id].Overlooked && n.net.Reached(id)
	}
	better := slices.ContainsFunc(slices.Collect(maps.Keys(reports)), fit)
	n.unreached.Store(better) // where all are overlooked somebody has to lead all the same
	if !better {
		return
	}
	for _, g := range n.groupList() {
		switch leader := g.Leader(); {
		case leader == n.id:
			g.Yield(func(id uint64) bool { return g.Fast(id) && fit(id) })
		case leader == 0: // that it hears of
			n.askToYield(ctx, g, blind, fit)
		}
	}
}

// askToYield has a leader among nodes hand a group over to a voter that is fit. Who does not lead does nothing.
func (n *Node) askToYield(ctx context.Context, g *replica, nodes []uint64, fit func(uint64) bool) {
	st, _ := g.Status()
	for _, to := range st.Keepers {
		if to == n.id || !fit(to) {
			continue
		}
		for _, id := range nodes {
			if _, err := n.net.Call(ctx, id, group.TransferCall(g.ID, to)); err != nil {
				n.log.Debug("a node that does not find this one has not handed over", "peer", n.nameOf(id), "err", err)
			}
		}
		return
	}
}
