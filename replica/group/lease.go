package group

import (
	"math"
	"time"

	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

// leaseKeeper implements both sides of the leader lease. Raft loop owner only.
//
// Leader side: every heartbeat carries its send time on the leader's clock, called its round, and
// the response echoes it. Once a majority has answered rounds sent at or after T, no other leader
// can be elected before T + lease. The reason is that each member that answered has promised not to
// vote for another leader, or become one, for a whole lease. It measures that promise on its own
// clock, starting later than T. The leader uses slightly less than the whole lease (driftMargin),
// which covers clocks whose rates differ by up to 2 %.
//
// Follower side: the promise ends one lease after the heartbeat was received. A promise also holds
// for one lease after startup, because a restart forgets the previous one. The promise is waived
// for a campaign that the leader itself requested (leadership transfer), because that leader has
// already given up its lease for the rest of its term.
type leaseKeeper struct {
	lease  time.Duration
	voters quorum.JointConfig
	rounds map[uint64]int64 // as leader: the newest round that each node answered in this term

	gaveUp   bool
	gaveUpAt time.Duration // when it last did

	promiseUntil  time.Duration
	promiseLeader uint64
	promiseTerm   uint64
	lastRound     int64 // the newest round received from promiseLeader in promiseTerm
}

// driftMargin sets the fraction of a lease that the leader does not use. Two clocks that each drift
// by 1 % differ by 2 %, and that is doubled for safety.
const driftMargin = 25 // one 25th, 4 %

func (l *leaseKeeper) init(opt Options) {
	l.lease = opt.Lease
	l.promiseUntil = opt.Clock() + opt.Lease
	l.rounds = map[uint64]int64{}
}

// lead starts a new leadership, which has no lease yet.
func (l *leaseKeeper) lead(v *View, voters quorum.JointConfig) {
	l.setVoters(v, voters)
	l.gaveUp = false
}

// setVoters switches to a new set of voters. It discards all earlier heartbeat responses and ends the
// lease that was based on them: another configuration change may follow at once, after which there
// might be a majority that has promised nothing. The term does not change, so a lease that was
// given up stays given up.
func (l *leaseKeeper) setVoters(v *View, voters quorum.JointConfig) {
	l.voters = voters
	clear(l.rounds)
	v.leaseUntil.Store(0)
}

// answered records that node has answered the heartbeat sent at round. A round in the future cannot
// have been sent by this leader and is ignored.
func (l *leaseKeeper) answered(node uint64, round int64, now time.Duration) {
	if round <= int64(now) {
		l.rounds[node] = max(l.rounds[node], round)
	}
}

// answeredAt returns the send time of the newest heartbeat that node has answered in this term.
func (l *leaseKeeper) answeredAt(node uint64) time.Duration { return time.Duration(l.rounds[node]) }

// AckedIndex implements quorum.AckedIndexer. It presents rounds as indexes so that they can be
// counted by Raft's quorum arithmetic, which handles joint configurations.
func (l *leaseKeeper) AckedIndex(node uint64) (quorum.Index, bool) {
	r, ok := l.rounds[node]
	return quorum.Index(r), ok
}

// renew updates v.leaseUntil, the time until which the leader may serve reads without contacting
// its followers.
func (l *leaseKeeper) renew(v *View, now time.Duration) {
	if l.gaveUp {
		return
	}
	l.rounds[v.Leader] = int64(now)
	start := l.voters.CommittedIndex(l)
	if start == 0 || start == math.MaxUint64 {
		return
	}
	v.leaseUntil.Store(int64(start) + int64(l.lease-l.lease/driftMargin))
}

// giveUp ends the lease for the rest of the term.
func (l *leaseKeeper) giveUp(v *View, now time.Duration) {
	l.gaveUp, l.gaveUpAt = true, now
	v.leaseUntil.Store(0)
}

// promise records this node's promise to leader, which lasts for one lease from now. Rounds are
// comparable only within a term: the clock of a leader that rebooted restarts at zero, in a later
// term.
func (l *leaseKeeper) promise(leader, term uint64, round int64, now time.Duration) {
	if leader != l.promiseLeader || term != l.promiseTerm {
		l.lastRound = 0
	}
	l.promiseLeader, l.promiseTerm = leader, term
	l.promiseUntil = now + l.lease
	l.lastRound = max(l.lastRound, round)
}

// echo returns the round to put into the response to a heartbeat from leader in term.
func (l *leaseKeeper) echo(leader, term uint64) int64 {
	if leader != l.promiseLeader || term != l.promiseTerm {
		return 0
	}
	return l.lastRound
}

func (l *leaseKeeper) promised(now time.Duration) bool { return now < l.promiseUntil }

func (l *leaseKeeper) left(now time.Duration) time.Duration { return max(0, l.promiseUntil-now) }

// heard returns the time of the last contact with leader, which no longer leads. If the promise to
// it still holds, it has handed over its leadership, and the result is now.
func (l *leaseKeeper) heard(leader uint64, now time.Duration) time.Duration {
	if leader != l.promiseLeader || l.promised(now) {
		return now
	}
	return l.promiseUntil - l.lease
}

// campaignTransfer marks the vote requests of a campaign that the leader requested. The value is
// copied from the unexported constant of the same name in go.etcd.io/raft.
const campaignTransfer = "CampaignTransfer"

// forTransfer reports whether a vote request belongs to a leadership transfer.
func forTransfer(m *raftpb.Message) bool { return string(m.GetContext()) == campaignTransfer }

// forbidsVote reports whether a promise forbids this node to process the vote request m.
func (l *leaseKeeper) forbidsVote(m *raftpb.Message, now time.Duration) bool {
	return l.promised(now) && l.challengesLeader(m)
}

// challengesLeader reports whether a vote request challenges the promised leader, which means that this
// leader neither sent it nor requested it by a leadership transfer.
func (l *leaseKeeper) challengesLeader(m *raftpb.Message) bool {
	return m.GetFrom() != l.promiseLeader && !forTransfer(m)
}
