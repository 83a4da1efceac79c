package group

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// This file moves the leadership to the member with the best network links.
//
// Raft keeps a leader for as long as its heartbeats are answered. But heartbeats also pass over
// links that drop large packets, drop many packets, or have become very slow, and one broken link
// does not cost a leader its majority. So the leader compares its links with those of the others:
//
//	the leader's links     another member's   the leader
//	all good               any                stays
//	faulty to some nodes   no better          stays: a shared fault must not cause elections
//	faulty to some nodes   better             hands over after settleElections
//	faulty to a majority   better             the same; if that fails or an entry is stalled,
//	                                          it steps down and does not campaign
//
// Links to voters count for more than a slow log or little free space. If the link between two of
// three voters is faulty, every majority includes the third. Another leader would wait for the same
// disk, and block the guests of one node as well. Only a stalled disk still makes the third hand over.
//
// Members report the cost of their links in each heartbeat response (sparefields.go). Releases up to
// 0.2.0 report no cost and are never considered better. The leader's heartbeats say whether an entry
// has been uncommitted for an election timeout. resync.go then lifts its rate limit.

// Durations, in election timeouts.
const (
	// settleElections is how long another member's links must be better before a handover. Nodes
	// notice the same fault up to a second apart, which must not look like a difference between
	// their links.
	settleElections = 3
	// abstainElections is how long a leader that stepped down does not campaign. It allows the
	// other members two rounds of campaigns.
	abstainElections = 4
	// retryElections is how long a leader waits before it steps down again if no other member took
	// over the last time.
	retryElections = 60
)

// LinkFault identifies a node to which this node's preferred link is faulty.
type LinkFault struct {
	Node     uint64
	Fallback bool // a fallback link carries the traffic well
}

// Costs of a link fault. A fault to a voter outweighs any number of faults to other nodes, and one
// of those outweighs any number of faults that a fallback link covers.
const (
	fallbackCost = 1
	nodeCost     = 1 << 8
	voterCost    = 1 << 16
)

// linkState holds a member's state for link-based leader placement. Times are on the group's clock.
// Raft loop owner only.
type linkState struct {
	worseSince time.Duration // since when another member should lead; 0: none should
	tried      time.Duration // time of the last handover attempt for that reason

	abstainUntil time.Duration // this member does not campaign before this time
	steppedAside bool          // it stepped down, and no other member has led since
	stayUntil    time.Duration // it does not step down again before this time

	waitingIndex uint64 // as leader: index of an entry that is not committed yet
	waitingSince time.Duration
}

// statedCost is the link cost that a member has reported.
type statedCost struct {
	known bool // false if it has not answered yet, or is of a release that reports no cost
	cost  uint64
	at    time.Duration
}

// linkCost returns the total cost of this node's faulty links to data nodes. It omits the link to
// except, because two members that compare their costs share that link.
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

// linkFaulty reports whether neither the preferred link to node nor a fallback link works well.
func (g *Group) linkFaulty(node uint64) bool {
	return slices.Contains(g.host.LinkFaults(), LinkFault{Node: node})
}

// linksMajority reports whether this leader has good links to a majority of the voters.
func (g *Group) linksMajority() bool {
	good := map[uint64]bool{}
	for id := range g.lease.voters.IDs() {
		good[id] = !g.linkFaulty(id)
	}
	return g.lease.voters.VoteResult(good) == quorum.VoteWon
}

// hearCost records the link cost that a member reported in its heartbeat response.
func (g *Group) hearCost(m *raftpb.Message, now time.Duration) {
	cost, known := linkCostIn(m)
	g.member(m.GetFrom()).link = statedCost{known: known, cost: cost, at: now}
}

// betterLinked returns the voters that have reported a lower link cost than this member's. It
// ignores reports older than since.
func (g *Group) betterLinked(since time.Duration) (ids []uint64) {
	for id, m := range g.members {
		if m.link.known && m.link.at >= since && m.link.cost < g.linkCost(id) && g.isVoter(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// worseLinked reports whether a member has worse links than this one, and so would hand the
// leadership back.
func (g *Group) worseLinked(id uint64) bool { return g.member(id).link.cost > g.linkCost(id) }

// reachesMore reports whether a member has good links to more voters than this one.
func (g *Group) reachesMore(id uint64) bool {
	return g.member(id).link.cost/voterCost < g.linkCost(id)/voterCost
}

// reachesFewer reports whether a member has good links to fewer voters than this one.
func (g *Group) reachesFewer(id uint64) bool {
	return g.member(id).link.cost/voterCost > g.linkCost(id)/voterCost
}

// keepsLeadership reports whether a member with better links would keep the leadership. One with a
// slow log or a full disk hands it back at once if this member is Fast in its view.
func (g *Group) keepsLeadership(id uint64) bool {
	reported := g.member(id).leadership
	if g.reachesMore(id) && !reported.diskStalled {
		return true
	}
	return !reported.slowLog && (g.space.isAmple(g.space.reported[id]) || !g.space.isAmple(g.space.measured()))
}

// watchLinks gives up the leadership if another member has better links. The leader calls it on
// each tick.
func (g *Group) watchLinks(now time.Duration) {
	l := &g.links
	var better []uint64
	if len(g.host.LinkFaults()) > 0 {
		better = g.betterLinked(now - g.election)
	}
	split := g.losesSplit(now)
	settle := settleElections * g.election
	if len(better) == 0 && !split {
		// The reports cross the faulty links. A gap between two must not restart the wait.
		if l.worseSince != 0 && len(g.betterLinked(now-settle)) == 0 {
			l.worseSince = 0
		}
		return
	}
	if l.worseSince == 0 {
		l.worseSince = now
	}
	lasted := now - l.worseSince
	switch {
	case split:
		if lasted >= settle/2 {
			g.stepAside(now, "the link between the two nodes with data is down, and the other one is to serve")
		}
	case now >= l.stayUntil && !g.linksMajority() && (lasted >= settle+g.election || lasted >= g.election/2 && g.commitWaits(now)):
		g.stepAside(now, "its links to a majority of the replicas are faulty")
	case lasted >= settle && now-l.tried >= settle:
		l.tried = now
		fit := func(id uint64) bool { return slices.Contains(better, id) && g.keepsLeadership(id) }
		if to := g.yield(fit); to != 0 {
			g.Log.Warn("handing over to a node with better network links", "event", "primary-leaves", "peer", g.host.NameOf(to))
		}
	}
}

// stepAside makes this leader step down and abstain from the following election.
func (g *Group) stepAside(now time.Duration, reason string) {
	g.Log.Warn("this node steps down as primary", "event", "primary-steps-down", "reason", reason)
	g.abstain(now)
	g.endTerm(now)
}

func (g *Group) abstain(now time.Duration) {
	g.links.abstainUntil, g.links.steppedAside = now+abstainElections*g.election, true
}

// abstains reports whether this member neither sends nor answers pre-votes. It has the longest log,
// so it would win again. Its term is also ahead, so a rejection from it would end another member's
// campaign.
func (g *Group) abstains() bool {
	return g.links.steppedAside && g.opt.Clock() < g.links.abstainUntil
}

// noteLeader updates the link state after a change of leader or term. 0 means no leader.
func (g *Group) noteLeader(before, leader uint64) {
	l, now := &g.links, g.opt.Clock()
	l.worseSince, l.waitingIndex = 0, 0
	switch {
	case leader == g.self && l.steppedAside:
		l.stayUntil = now + retryElections*g.election
	case leader == 0 && before == g.self && now >= l.stayUntil && len(g.betterLinked(now-abstainElections*g.election)) > 0 && !g.linksMajority():
		g.abstain(now) // Raft stepped down before watchLinks did
	}
	if leader != 0 {
		l.steppedAside = false
	}
}

// noteWaiting tracks how long the log has been waiting for a commit. It watches the last durable
// entry until that is committed, then picks the next. The leader calls it on each tick.
func (g *Group) noteWaiting(now time.Duration) {
	if l := &g.links; l.waitingIndex <= g.earlyApply.committed {
		l.waitingIndex, l.waitingSince = g.durable, now
	}
}

// commitWaits reports whether an entry has been on this leader's disk for an election timeout
// without being committed.
func (g *Group) commitWaits(now time.Duration) bool {
	return g.links.waitingIndex > g.earlyApply.committed && now-g.links.waitingSince >= g.election
}
