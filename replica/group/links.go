package group

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// Raft keeps a primary for as long as its heartbeats are answered. They also pass on links that lose large packets, lose many, or have become
// very slow, and one broken link does not cost a primary its majority. So the primary moves to the member with the best links:
//
//	the primary's links            another member's      the primary
//	are all good                   any                   stays
//	are faulty to some nodes       no better             stays: a fault that all share must not cause elections
//	are faulty to some nodes       better                hands over after settleElections
//	are faulty to a majority       better                the same; if that fails, or an entry waits, it steps down and does not campaign
//
// Members state the cost of their links with each answer to a heartbeat, in a field that Raft does not use there. Versions up to daec1dc
// state none, and are never found better.
//
//	answer of a member with data   RejectHint: 1 + linkCost
//	heartbeat                      RejectHint: 1 if an entry has waited for an election timeout (resync.go lifts its rate limit then)

// Times, in election timeouts.
const (
	settleElections  = 3  // nodes notice a fault up to a second apart, which must not look like a difference between them
	abstainElections = 4  // two rounds of campaigns by the others
	retryElections   = 60 // after a step-down that nobody made use of
)

// LinkFault is a node to which this one has no good preferred link.
type LinkFault struct {
	Node     uint64
	Fallback bool // traffic passes well on a fallback link
}

// The cost of a fault: a voter matters more than any number of other nodes, and those more than any number of fallback links.
const (
	fallbackCost = 1
	nodeCost     = 1 << 8
	voterCost    = 1 << 16
)

// linkState is what a member knows of links. Baton holder only. Times are of the group's clock.
type linkState struct {
	costs      map[uint64]statedCost // by member
	worseSince time.Duration         // since when this primary should not be one; 0: it should
	tried      time.Duration         // when it last tried to hand over for that

	abstainUntil time.Duration // it does not campaign before
	steppedAside bool          // and no other member has led since
	stayUntil    time.Duration // it does not step aside again before

	waitingIndex uint64 // as primary: an entry that is not committed yet
	waitingSince time.Duration
}

type statedCost struct {
	cost uint64
	at   time.Duration
}

// linkCost sums up this node's faulty links to nodes with data. The link to except is left out: two members that compare their costs
// share that one.
func (g *Group) linkCost(except uint64) (cost uint64) {
	for _, f := range g.host.LinkFaults() {
		switch {
		case f.Node == except || g.host.IsWitness(f.Node):
		case f.Fallback:
			cost += fallbackCost
		case g.isVoter(f.Node):
			cost += voterCost
		default:
			cost += nodeCost
		}
	}
	return cost
}

func (g *Group) isVoter(node uint64) (votes bool) {
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		votes = votes || id == node && !pr.IsLearner
	})
	return votes
}

// linkFaulty reports whether no link to a node carries data well.
func (g *Group) linkFaulty(node uint64) bool {
	return slices.Contains(g.host.LinkFaults(), LinkFault{Node: node})
}

// linksMajority reports whether this primary has good links to a majority.
func (g *Group) linksMajority() bool {
	good := map[uint64]bool{}
	for id := range g.lease.voters.IDs() {
		good[id] = !g.linkFaulty(id)
	}
	return g.lease.voters.VoteResult(good) == quorum.VoteWon
}

// hearCost takes the cost from a member's answer to a heartbeat.
func (g *Group) hearCost(m *raftpb.Message, now time.Duration) {
	if m.GetRejectHint() == 0 {
		delete(g.links.costs, m.GetFrom())
		return
	}
	g.links.costs[m.GetFrom()] = statedCost{cost: m.GetRejectHint() - 1, at: now}
}

// betterLinked gives the voters that have stated, since a time, a lower cost than this member has.
func (g *Group) betterLinked(since time.Duration) (ids []uint64) {
	for id, stated := range g.links.costs {
		if stated.at >= since && stated.cost < g.linkCost(id) && g.isVoter(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// worseLinked reports whether a member would hand the leadership back because of its links.
func (g *Group) worseLinked(id uint64) bool { return g.links.costs[id].cost > g.linkCost(id) }

// watchLinks gives the leadership to a member with better links. As primary, each tick.
func (g *Group) watchLinks(now time.Duration) {
	l := &g.links
	var better []uint64
	if len(g.host.LinkFaults()) > 0 {
		better = g.betterLinked(now - g.election)
	}
	split := g.losesSplit(now)
	if len(better) == 0 && !split {
		l.worseSince = 0
		return
	}
	if l.worseSince == 0 {
		l.worseSince = now
	}
	lasted, settle := now-l.worseSince, settleElections*g.election
	switch {
	case split:
		if lasted >= settle/2 {
			g.stepAside(now, "the link between the two nodes with data is down, and the other one is to serve")
		}
	case now >= l.stayUntil && !g.linksMajority() && (lasted >= settle+g.election || lasted >= g.election/2 && g.commitWaits(now)):
		g.stepAside(now, "its links to a majority of the replicas are faulty")
	case lasted >= settle && now-l.tried >= settle:
		l.tried = now
		// A member with a slow log or a full disk would hand back at once.
		fit := func(id uint64) bool {
			return slices.Contains(better, id) && !g.slow[id] && (g.isAmple(g.rooms[id]) || !g.isAmple(g.host.Room()))
		}
		if to := g.yield(fit); to != 0 {
			g.Log.Warn("handing over to a node with better network links", "event", "primary-leaves", "peer", g.host.NameOf(to))
		}
	}
}

// stepAside ends this member's leadership, and leaves the election to the others.
func (g *Group) stepAside(now time.Duration, reason string) {
	g.Log.Warn("this node steps down as primary", "event", "primary-steps-down", "reason", reason)
	g.abstain(now)
	g.lease.giveUp(g.view.Load())
	g.stepDown()
	// Entries that are still queued on a slow link would keep the others from campaigning. Any message of the new term makes them stale.
	for id := range g.lease.voters.IDs() {
		if id != g.self {
			g.send(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: proto.Uint64(g.self), To: proto.Uint64(id),
				Term: proto.Uint64(g.raft.BasicStatus().GetTerm())})
		}
	}
}

func (g *Group) abstain(now time.Duration) {
	g.links.abstainUntil, g.links.steppedAside = now+abstainElections*g.election, true
}

// abstains reports whether this member takes no part in pre-votes. It has the longest log, so it would win again; and its term is ahead, so
// its refusal would end another member's campaign.
func (g *Group) abstains() bool {
	return g.links.steppedAside && g.opt.Clock() < g.links.abstainUntil
}

// noteLeader is told that the leader is another one than before; 0: there is none.
func (g *Group) noteLeader(before, leader uint64) {
	l, now := &g.links, g.opt.Clock()
	l.worseSince, l.waitingIndex = 0, 0
	switch {
	case leader == g.self && l.steppedAside:
		l.stayUntil = now + retryElections*g.election
	case leader == 0 && before == g.self && now >= l.stayUntil && len(g.betterLinked(now-abstainElections*g.election)) > 0 && !g.linksMajority():
		g.abstain(now) // Raft was faster than watchLinks
	}
	if leader != 0 {
		l.steppedAside = false
	}
}

// noteWaiting follows the oldest entry that is not committed. As primary, each tick.
func (g *Group) noteWaiting(now time.Duration) {
	if l := &g.links; l.waitingIndex <= g.early.committed {
		l.waitingIndex, l.waitingSince = g.durable, now
	}
}

// commitWaits reports whether an entry has been on this primary's disk for an election timeout without being committed.
func (g *Group) commitWaits(now time.Duration) bool {
	return g.links.waitingIndex > g.early.committed && now-g.links.waitingSince >= g.election
}

// markWaiting has a heartbeat say so.
func (g *Group) markWaiting(heartbeat *raftpb.Message, now time.Duration) {
	if g.commitWaits(now) {
		heartbeat.RejectHint = proto.Uint64(1)
	}
}
