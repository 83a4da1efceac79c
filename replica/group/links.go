package group

import (
	"slices"
	"time"

	"trinas/replica/internal/lead"
	"trinas/replica/internal/quorum"
)

// This file compares a leader's network links with those of the other members.
//
// Raft keeps a leader for as long as its heartbeats are answered. But heartbeats also pass over
// links that drop large packets, drop many packets, or have become very slow, and one broken link
// does not cost a leader its majority. So the links are part of the ranking (placement.go). A leader
// whose links to a majority are faulty may be unable to hand over. If another member has better links,
// it then steps down, and does not campaign. A fault that all share must not cause elections.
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

// isLinkFaulty reports whether neither the preferred link to node nor a fallback link works well.
func isLinkFaulty(host Host, node uint64) bool {
	return slices.Contains(host.LinkFaults(), LinkFault{Node: node})
}

// linkWatch holds a member's knowledge of the links. Times are on the group's clock. Raft loop owner only.
type linkWatch struct {
	self     uint64
	host     Host
	election time.Duration
	voters   func() quorum.Voters

	reported   map[uint64]reportedCost // from each member's last heartbeat response
	worseSince time.Duration           // since when another member should lead; 0: none should

	abstainUntil time.Duration // this member does not campaign before this time
	steppedAside bool          // it stepped down, and no other member has led since
	stayUntil    time.Duration // it does not step down again before this time
}

type reportedCost struct {
	cost lead.LinkCost
	at   time.Duration
}

// cost returns the total cost of this node's faulty links to data nodes. It omits the link to
// except, because two members that compare their costs share that link.
func (l *linkWatch) cost(except uint64) (cost lead.LinkCost) {
	for _, f := range l.host.LinkFaults() {
		switch {
		case f.Node == except || l.host.IsWitness(f.Node):
		case f.Fallback:
			cost += lead.FallbackCost
		case l.voters().Contains(f.Node):
			cost += lead.VoterCost
		default:
			cost += lead.NodeCost
		}
	}
	return cost
}

// costOf returns the cost of all links of another member, including the one to this leader. An advantage over
// the leader counts only after settleElections.
func (l *linkWatch) costOf(id uint64, now time.Duration) lead.LinkCost {
	own := l.cost(0)
	r, known := l.reported[id]
	if !known {
		return own
	}
	cost := r.cost + own - l.cost(id)
	if l.worseSince == 0 || now-l.worseSince < settleElections*l.election {
		return max(cost, own)
	}
	return cost
}

// hear records the cost in a member's heartbeat response.
func (l *linkWatch) hear(id uint64, cost lead.LinkCost, known bool, now time.Duration) {
	if l.reported[id] = (reportedCost{cost, now}); !known {
		delete(l.reported, id)
	}
}

// reachesMajority reports whether this leader has good links to a majority of the voters.
func (l *linkWatch) reachesMajority() bool {
	voters := l.voters()
	return voters.HasMajority(slices.DeleteFunc(voters.All(), func(id uint64) bool { return isLinkFaulty(l.host, id) }))
}

// knowsBetter reports whether a voter has reported a lower cost than this member's since a time.
func (l *linkWatch) knowsBetter(since time.Duration) bool {
	for id, r := range l.reported {
		if r.at >= since && r.cost < l.cost(id) && l.voters().Contains(id) {
			return true
		}
	}
	return false
}

// tick returns the reason why this leader must step down now, or "".
func (l *linkWatch) tick(now time.Duration, losesSplit, commitWaits bool) string {
	settle := settleElections * l.election
	if !losesSplit && !l.knowsBetter(now-l.election) {
		// The reports cross the faulty links. A gap between two must not restart the wait.
		if l.worseSince != 0 && !l.knowsBetter(now-settle) {
			l.worseSince = 0
		}
		return ""
	}
	if l.worseSince == 0 {
		l.worseSince = now
	}
	switch lasted := now - l.worseSince; {
	case losesSplit:
		if lasted >= settle/2 {
			return "the link between the two nodes with data is down, and the other one is to serve"
		}
	case now >= l.stayUntil && !l.reachesMajority() && (lasted >= settle+l.election || lasted >= l.election/2 && commitWaits):
		return "its links to a majority of the replicas are faulty"
	}
	return ""
}

func (l *linkWatch) abstain(now time.Duration) {
	l.abstainUntil, l.steppedAside = now+abstainElections*l.election, true
}

// abstains reports whether this member neither sends nor answers pre-votes. It has the longest log,
// so it would win again. Its term is also ahead, so a rejection from it would end another member's
// campaign.
func (l *linkWatch) abstains(now time.Duration) bool { return l.steppedAside && now < l.abstainUntil }

// noteLeader is called after a change of leader or term. 0 means no leader.
func (l *linkWatch) noteLeader(before, leader uint64, now time.Duration) {
	l.worseSince = 0
	switch {
	case leader == l.self && l.steppedAside:
		l.stayUntil = now + retryElections*l.election
	case leader == 0 && before == l.self && now >= l.stayUntil && l.knowsBetter(now-abstainElections*l.election) && !l.reachesMajority():
		l.abstain(now) // Raft stepped down before tick said so
	}
	if leader != 0 {
		l.steppedAside = false
	}
}

// commitWait tracks how long a leader's log has been waiting for a commit.
type commitWait struct {
	index uint64
	since time.Duration
}

// tick watches the last durable entry until that is committed, and then picks the next.
func (w *commitWait) tick(durable, committed uint64, now time.Duration) {
	if w.index <= committed {
		w.index, w.since = durable, now
	}
}

// beganBy reports whether an entry that was on this leader's disk at that time is still uncommitted.
func (w *commitWait) beganBy(at time.Duration, committed uint64) bool {
	return w.index > committed && w.since <= at
}
