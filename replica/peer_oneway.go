package replica

import (
	"context"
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
	peers    *peers.Table
	replicas *local.Table
	net      Network

	missed int         // consecutive rounds that found such a peer
	told   atomic.Bool // sent as report.Overlooked
	asked  time.Time   // when those peers were last asked to transfer leadership
	// sound lists the nodes without a one-way link, while this node has one.
	sound atomic.Pointer[[]uint64]
}

// concern reports whether a node should not lead because of a one-way link. If every node has one, it concerns none.
func (o *oneWayLinks) concern(node uint64) bool {
	sound := o.sound.Load()
	return sound != nil && len(*sound) > 0 && !slices.Contains(*sound, node)
}

// check finds the one-way links. The ranking then moves this node's leaderships. The older node at the other
// end has to be asked.
func (o *oneWayLinks) check(ctx context.Context) {
	var blind []uint64
	for _, id := range o.peers.IDs() {
		if o.net.Connected(id) && !o.net.Reached(id) {
			blind = append(blind, id)
		}
	}
	if o.missed++; len(blind) == 0 {
		o.missed = 0
	}
	if o.told.Store(o.missed >= unreachedLooks); o.missed < unreachedLooks {
		o.sound.Store(nil)
		return
	}
	if time.Since(o.asked) < yieldAgain {
		return
	}
	o.asked = time.Now()
	ctx, cancel := context.WithTimeout(ctx, yieldAgain)
	defer cancel()
	var sound []uint64
	for id, r := range o.peers.Gather(ctx) {
		if peers.AddressLog.ShownBy(id, r) && !r.Overlooked && o.net.Reached(id) {
			sound = append(sound, id)
		}
	}
	o.sound.Store(&sound)
	for _, g := range o.replicas.List() {
		if g.Leader() == 0 { // the leader may be a peer whose messages do not arrive
			o.askToYield(ctx, g, blind, sound)
		}
	}
}

// askToYield asks each of nodes to transfer the leadership of a group to a voter in sound.
// A node that is not the leader does nothing.
func (o *oneWayLinks) askToYield(ctx context.Context, g *local.Replica, nodes, sound []uint64) {
	for _, to := range g.Voters().All() {
		if !slices.Contains(sound, to) || o.peers.IsWitness(to) {
			continue
		}
		for _, id := range nodes {
			if _, err := o.net.Call(ctx, id, group.TransferCall(g.ID, to)); err != nil {
				g.Log.Debug("a node that does not find this one has not handed over", "peer", o.peers.Cluster.NodeName(id), "err", err)
			}
		}
		return
	}
}
