package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Raft starts an election when its own timeout expires. The additions below keep a guest's wait to
// about one second instead of several. The name after each one is the test that shows it, without
// the prefix Test.
//
//   - When the leader's process has exited, a member forgets the leader as soon as its lease
//     promise expires (lease.go). It then campaigns, after the members with lower IDs
//     (Cluster_PrimaryLost, Cluster_PrimaryLostAhead).
//   - A member that may not grant a vote yet keeps the request until it may
//     (Group_VoteAfterPromise).
//   - When the leader transfers leadership and exits, members vote immediately
//     (Cluster_HandOverAndGone).
//   - When two members campaign at the same time, the one with the lower ID campaigns again
//     without waiting for a timeout (Cluster_HostVanishes).
//   - A member whose log is slow lets the others campaign first (Cluster_SlowVote).
//   - When votes take longer than an election timeout, a candidate waits longer for them with
//     each campaign (Cluster_SlowVoter).
//   - When the only other voter is a witness, a member campaigns after the shortest timeout
//     (Witness_DataNodeLost).
//   - A member of a newly created group campaigns at the next tick (Cluster_NewVolume).
//
// handover.go covers leadership transfer. placement.go decides when a leader gives up its leadership.

// slowYield is how long a member with a slow log waits for others to campaign when there is no
// leader. The wait is bounded because there may be no other candidate. The others notice the
// leader's loss up to one election timeout (1 s) later than the first member does.
const slowYield = 1500 * time.Millisecond

// campaign is a member's election state: what it knows of the lost leader, and its own attempts to
// become leader. Only the owner of the Raft loop may access it.
type campaign struct {
	self uint64
	gone uint64 // the leader whose process has probably exited, until forget runs
	// held keeps, by node, the vote requests that wait for a lease promise to expire.
	held  map[uint64]*raftpb.Message
	eager bool // campaign at the next tick, until there is a leader

	since     time.Duration // while there is no leader: since when, by the group's clock
	heard     time.Duration // while there is no leader: when the last one was last heard from
	stood     int           // campaigns for votes since there last was a leader
	voted     time.Duration // when this member last voted for another member
	outranked uint64        // the last term in which a member with a lower ID refused its vote
}

func newCampaign(self uint64, now time.Duration) campaign {
	return campaign{self: self, since: now, heard: now, held: map[uint64]*raftpb.Message{}}
}

// lost records that the group has no leader any more, and when the former leader was last heard
// from.
func (c *campaign) lost(now, heard time.Duration) { c.since, c.heard = now, heard }

// changed records a change of leader or term. leader is 0 if there is none.
func (c *campaign) changed(leader uint64) {
	c.gone = 0
	clear(c.held)
	if leader != 0 {
		c.stood, c.eager = 0, false
	}
}

// holds reports whether a vote request must wait, and if so keeps it for later. promised means that
// a lease promise forbids voting for the requester. Requests also wait while the leader's process
// is considered gone, except those that result from a leadership transfer.
func (c *campaign) holds(m *raftpb.Message, promised bool) bool {
	if promised || c.gone != 0 && !forTransfer(m) {
		c.held[m.GetFrom()] = m // bounded by the number of nodes
		return true
	}
	return false
}

// noteVote records this member's vote in a new term. vote is 0 if it has not voted yet.
func (c *campaign) noteVote(vote uint64, now time.Duration) {
	switch vote {
	case 0:
	case c.self:
		c.stood++
	default:
		c.voted = now
	}
}

// yields reports whether a member with a slow log should still leave campaigning to others. Voting
// for another member restarts the wait, because that candidate is waiting for this slow log to
// persist the vote. The extension is bounded, in case no other member can hear that candidate.
func (c *campaign) yields(now time.Duration) bool {
	return now-max(c.since, min(c.voted, c.since+3*slowYield)) < slowYield
}

// waits reports whether a candidate should skip this tick, which stretches its election timeout. A
// candidate has won the pre-vote of a majority, and gets the real votes once the voters' logs have
// persisted them. If that takes longer than an election timeout, the candidate would campaign again
// and again, each time in a new term, and no response would ever arrive in time. So from the fourth
// campaign on, the timeout doubles each time, up to a factor of 8. With logs that take 1.5 s per
// write, a leader is elected after 8 to 22 s. Without this backoff, none is elected at all.
func (c *campaign) waits(tick uint64) bool { return tick%(1<<min(max(c.stood-3, 0), 3)) != 0 }

// leaderGone handles the news that the process of leader has probably exited. When the lease
// promise to that leader expires, this member forgets it and campaigns, long before the election
// timeout. The promise is never cut short, because a firewall that rejects connections looks the
// same as an exited process.
func (g *Group) leaderGone(leader uint64) {
	g.post(event{call: func() {
		if v := g.view.Load(); v.Leader != leader || leader == g.self {
			return
		}
		g.campaign.gone = leader
		wait := g.lease.left(g.opt.Clock())
		time.AfterFunc(wait, func() { g.post(event{call: func() { g.forget(leader) }}) })
	}})
}

// askForVotes makes this member a candidate, unless Raft refuses.
func (g *Group) askForVotes() {
	if g.stateLoss.loss == 0 && !g.hasDiverged() && !g.resuming {
		g.startCampaign(func() { _ = g.raft.Campaign() })
	}
}

// startCampaign runs do, a Raft call that may make this member a candidate. Before it campaigns,
// Raft scans all unapplied entries for configuration changes. After a restart these may be
// gigabytes, and the group can do nothing else during the scan, not even vote for others. So
// storage returns the entries without their data while do runs.
func (g *Group) startCampaign(do func()) {
	g.store.outlines = true
	do()
	g.store.outlines = false
}

// forget drops a leader whose process has exited, once the lease promise has expired. It then
// releases the held vote requests and campaigns, in the order of rankWithout.
func (g *Group) forget(leader uint64) {
	if g.campaign.gone != leader {
		return // the leader or the term has changed meanwhile
	}
	g.campaign.gone = 0
	if g.lease.promised(g.opt.Clock()) {
		return // the leader has been heard from again
	}
	if err := g.raft.ForgetLeader(); err != nil {
		return
	}
	g.stepHeldVotes()
	if g.host.SlowLog() {
		return
	}
	stand := func() {
		g.campaign.eager = true
		g.askForVotes()
	}
	rank := g.rankWithout(leader)
	if rank == 0 {
		stand()
		return
	}
	// Campaign after the members with lower IDs have had their turn. They may lack entries that
	// this member has, in which case they cannot win.
	term := g.term
	time.AfterFunc(time.Duration(rank)*g.opt.Heartbeat, func() {
		g.post(event{call: func() {
			if g.term == term && g.view.Load().Leader == 0 && !g.host.SlowLog() {
				stand()
			}
		}})
	})
}

// stepHeldVotes passes the held vote requests to Raft. It is called once no lease promise binds this
// member.
func (g *Group) stepHeldVotes() {
	for from, m := range g.campaign.held {
		delete(g.campaign.held, from)
		_ = g.raft.Step(m)
	}
}

// retrySplitVote handles a vote that the member refused has denied to this member. Usually both are
// campaigning and each has voted for itself. Both would then wait for another election timeout,
// possibly of the same length: the timeouts of two members end on the same tick one time in seven.
// So one of them campaigns again after a single heartbeat interval, namely the one that no member
// with a lower ID has refused.
//
// retrySplitVote does nothing while a witness is reachable. The witness's vote decides between the two,
// and may take longer than a heartbeat interval to arrive.
func (g *Group) retrySplitVote(refused uint64) {
	for id := range g.raft.Status().Config.Voters.IDs() {
		if id != refused && g.host.IsWitness(id) && g.net.Connected(id) {
			return
		}
	}
	term := g.term
	if refused < g.self {
		g.campaign.outranked = term
		return
	}
	time.AfterFunc(g.opt.Heartbeat, func() {
		g.post(event{call: func() {
			if g.term == term && g.campaign.outranked != term && g.view.Load().Leader == 0 && !g.lease.promised(g.opt.Clock()) {
				g.askForVotes()
			}
		}})
	})
}

// rankWithout returns the number of voters whose ID is lower than this node's, not counting leader
// and witnesses. Members campaign in the order of this rank, so that they do not split the vote.
func (g *Group) rankWithout(leader uint64) (rank int) {
	for id := range g.raft.Status().Config.Voters.IDs() {
		if id != leader && id < g.self && !g.host.IsWitness(id) {
			rank++
		}
	}
	return rank
}

// onlyCandidate reports whether there are voters besides this member and leader, and all of them
// are witnesses. No other candidate can split the vote then.
func (g *Group) onlyCandidate(leader uint64) bool {
	others := g.raft.Status().Config.Voters.IDs()
	delete(others, leader)
	delete(others, g.self)
	for id := range others {
		if !g.host.IsWitness(id) {
			return false
		}
	}
	return len(others) > 0
}

// Announce sends node a heartbeat if this member is the leader. A node that has just started does
// not know the leader, so its requests would otherwise wait for the next regular heartbeat.
func (g *Group) Announce(node uint64) {
	g.post(event{call: func() {
		if _, member := g.raft.Status().Progress[node]; member && g.Leads() {
			g.beat(node)
		}
	}})
}

// beat sends a member an extra heartbeat, outside the regular schedule.
func (g *Group) beat(node uint64) {
	g.send(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(g.self), To: new(node), Term: new(g.Term())})
}

// CampaignNow makes this member campaign at the next tick instead of waiting for an election
// timeout. It is meant for a newly created group.
func (g *Group) CampaignNow() { g.post(event{call: func() { g.campaign.eager = true }}) }

// tickElection handles a tick of a member that is not the leader and is not bound by a lease
// promise. Only the owner of the Raft loop may call it.
func (g *Group) tickElection(now time.Duration) {
	c := &g.campaign
	if c.gone == 0 {
		g.stepHeldVotes()
	}
	if leader := g.Leader(); leader != 0 && now-g.members.get(leader).heardAt >= g.election && g.onlyCandidate(leader) {
		g.askForVotes()
	}
	if g.raft.BasicStatus().RaftState != raft.StateCandidate || !c.waits(g.ticks.Load()) {
		g.startCampaign(g.raft.Tick)
	}
	if c.eager && g.raft.BasicStatus().RaftState == raft.StateFollower {
		// Raft refuses while a configuration change is pending. The next tick retries.
		g.askForVotes()
	}
}
