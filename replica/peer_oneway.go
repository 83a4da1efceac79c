package replica

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
)

// This file handles one-way links. A node of an older version does not learn addresses. It cannot
// connect to a node whose address has changed, although that node can connect to it. Messages from
// the older node then do not arrive at the other node, and neither do its guests' requests, so
// neither of the two should lead. Until the older node is upgraded, leadership goes to nodes that
// both can reach.

const (
	// unreachedLooks is how many consecutive rounds of maintain must find a one-way link. One round
	// is not enough, because two nodes do not connect to each other at the same moment.
	unreachedLooks = 8
	// yieldAgain is the interval between requests to other nodes to transfer leadership.
	yieldAgain = 2 * time.Second
)

// oneWayLinks tracks the peers that this node can reach but that cannot reach it. Only maintain
// updates it.
type oneWayLinks struct {
	missed    int         // consecutive rounds that found such a peer
	told      atomic.Bool // sent as report.Overlooked
	unreached atomic.Bool // a peer cannot reach this node, and a better leader exists
	asked     time.Time   // when those peers were last asked to transfer leadership
}

// checkOneWayLinks moves leadership away from both ends of a one-way link: from this node, and from any
// peer that cannot reach it.
func (n *Node) checkOneWayLinks(ctx context.Context) {
	var blind []uint64
	for _, id := range n.peers.IDs() {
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
		n.oneWayLinks.unreached.Store(false)
		return
	}
	if time.Since(n.oneWayLinks.asked) < yieldAgain {
		return
	}
	n.oneWayLinks.asked = time.Now()
	ctx, cancel := context.WithTimeout(ctx, yieldAgain)
	defer cancel()
	reports := n.peers.Gather(ctx)
	fit := func(id uint64) bool {
		return peers.AddressLog.ShownBy(id, reports[id]) && !reports[id].Overlooked && n.net.Reached(id)
	}
	better := slices.ContainsFunc(slices.Collect(maps.Keys(reports)), fit)
	n.oneWayLinks.unreached.Store(better) // if every node has a one-way link, one must still lead
	if !better {
		return
	}
	for _, g := range n.replicas.List() {
		switch leader := g.Leader(); {
		case leader == n.id:
			g.Yield(func(id uint64) bool { return g.Fast(id) && fit(id) })
		case leader == 0: // the leader may be a peer whose messages do not arrive
			n.askToYield(ctx, g, blind, fit)
		}
	}
}

// askToYield asks each of nodes to transfer the leadership of a group to a voter that fit accepts.
// A node that is not the leader does nothing.
func (n *Node) askToYield(ctx context.Context, g *local.Replica, nodes []uint64, fit func(uint64) bool) {
	st, _ := g.Status()
	for _, to := range st.DataNodes() {
		if to == n.id || !fit(to) {
			continue
		}
		for _, id := range nodes {
			if _, err := n.net.Call(ctx, id, group.TransferCall(g.ID, to)); err != nil {
				n.log.Debug("a node that does not find this one has not handed over", "peer", n.cluster.NodeName(id), "err", err)
			}
		}
		return
	}
}
