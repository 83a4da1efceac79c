package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Raft elects a leader when a time-out of its own ends. What trinas does beside that has guests wait for a second and not for several:
//
//	situation                                  what a member does                                       shown by (Test…)
//	the leader's process has gone              forgets it once the promise to it is over (lease.go),    Cluster_PrimaryLost
//	                                           and campaigns; after those with lower numbers            Cluster_PrimaryLostAhead
//	it is asked for a vote it may not give yet keeps the request until it may                           Group_VoteAfterPromise
//	the leader hands over, and ends            votes at once                                            Cluster_HandOverAndGone
//	two campaign at the same moment            the one with the lower number campaigns anew at once     Cluster_HostVanishes
//	its own log is slow                        lets others try first                                    Cluster_SlowVote
//	votes take longer than an election         waits longer for them with each campaign                 Cluster_SlowVoter
//	the only other voter is a witness          campaigns after the shortest time-out                    Witness_DataNodeLost
//	the group was just made                    campaigns at the next tick                               Cluster_NewVolume
//
// How a leader hands over is in handover.go, and when it leaves because of the network in links.go and split.go.

// slowYield is how long a member with a slow log waits for others to campaign when there is no leader: there
// may be nobody else. The others notice up to one election time-out (1 s) later than the first.
const slowYield = 1500 * time.Millisecond

// campaign is what a member knows of the leader that it has not, and of its own attempts to become one. The baton holder owns it.
type campaign struct {
	self  uint64
	gone  uint64                     // the leader whose process is probably gone, until forget
	held  map[uint64]*raftpb.Message // requests for votes that wait for the end of a promise, by node
	eager bool                       // campaign at the next tick, until there is a leader

	since     time.Duration // while there is no leader: since when, by the group's clock
	heard     time.Duration // while there is no leader: when the last one was heard from
	stood     int           // how often it has asked for votes since there was a leader
	voted     time.Duration // when it has voted for another member, last
	outranked uint64        // the last term in which a member with a lower number has refused it its vote
}

func newCampaign(self uint64, now time.Duration) campaign {
	return campaign{self: self, since: now, heard: now, held: map[uint64]*raftpb.Message{}}
}

// lost is told that there is no leader any more, and when that one was heard from.
func (c *campaign) lost(now, heard time.Duration) { c.since, c.heard = now, heard }

// changed is told that the leader or the term is another. leader 0: there is none.
func (c *campaign) changed(leader uint64) {
	c.gone = 0
	clear(c.held)
	if leader != 0 {
		c.stood, c.eager = 0, false
	}
}

// holds reports whether a request for a vote has to wait, and keeps it. promised: this member may not vote for who asks. That of a transfer passes also
// when the process that led has ended meanwhile.
func (c *campaign) holds(m *raftpb.Message, promised bool) bool {
	if promised || c.gone != 0 && !forTransfer(m) {
		c.held[m.GetFrom()] = m // bounded by the number of nodes
		return true
	}
	return false
}

// noteVote is told for whom this member votes in a new term; 0: for nobody yet.
func (c *campaign) noteVote(vote uint64, now time.Duration) {
	switch vote {
	case 0:
	case c.self:
		c.stood++
	default:
		c.voted = now
	}
}

// yields reports whether a member with a slow log leaves the campaign to others. Whom it has voted for waits for this log to have that; but not for
// ever, should nobody else hear that one.
func (c *campaign) yields(now time.Duration) bool {
	return now-max(c.since, min(c.voted, c.since+3*slowYield)) < slowYield
}

// waits reports whether a tick does not count for a candidate. Who asks for votes has been promised them by a majority (pre-vote), and has
// them when their logs have. If that takes longer than an election time-out it would ask again and again, each time for a new term, and no
// answer would ever be in time. So from the fourth time on it waits twice as long each time, up to 8 times.
// With logs that take 1.5 s a write there is a primary after 8 to 22 s, and without this none at all.
func (c *campaign) waits(tick uint64) bool { return tick%(1<<min(max(c.stood-3, 0), 3)) != 0 }

// leaderGone is told that leader's process is probably gone. When the promise to it is over the
// member forgets it and campaigns, long before the election time-out. The promise is never cut
// short: a firewall that rejects looks the same.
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
	if g.amnesia.loss == 0 && !g.parts() {
		g.startCampaign(func() { _ = g.raft.Campaign() })
	}
}

// startCampaign has Raft do something that may make this member a candidate. First Raft looks for changes of the configuration among all
// entries that are still to be applied. After a restart that may be GiB, and nothing else of the group is done
// meanwhile, votes for others included: so it gets them without their data.
func (g *Group) startCampaign(do func()) {
	g.store.outlines = true
	do()
	g.store.outlines = false
}

func (g *Group) forget(leader uint64) {
	if g.campaign.gone != leader {
		return // another leader meanwhile
	}
	g.campaign.gone = 0
	if g.lease.promised(g.opt.Clock()) {
		return // it has been heard from again
	}
	if err := g.raft.ForgetLeader(); err != nil {
		return
	}
	g.hearHeld()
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
	// Those before it may lack entries that this one has, and then nobody votes for them.
	term := g.term
	time.AfterFunc(time.Duration(rank)*g.opt.Heartbeat, func() {
		g.post(event{call: func() {
			if g.term == term && g.view.Load().Leader == 0 && !g.host.SlowLog() {
				stand()
			}
		}})
	})
}

// hearHeld gives Raft the requests for votes that had to wait: no promise binds this member any more.
func (g *Group) hearHeld() {
	for from, m := range g.campaign.held {
		delete(g.campaign.held, from)
		_ = g.raft.Step(m)
	}
}

// standAgain is told that another member has refused this one its vote. Mostly both campaign, each has voted for itself, and
// both would wait for an election time-out again, maybe the same one. So one campaigns anew at once: whom
// nobody with a lower id has refused. The time-outs of two members end at the same tick one time in seven.
// A witness in touch decides between the two, and its answer may take longer than a heartbeat.
func (g *Group) standAgain(refused uint64) {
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

// rankWithout is the number of voters without leader whose id is lower than this node's: they campaign
// one after the other, so that they do not split the vote.
func (g *Group) rankWithout(leader uint64) (rank int) {
	for id := range g.raft.Status().Config.Voters.IDs() {
		if id != leader && id < g.self && !g.host.IsWitness(id) {
			rank++
		}
	}
	return rank
}

// onlyCandidate reports whether only witnesses vote beside this member and leader: nobody can split the vote.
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

// Announce has node hear from its leader, if this member is that: one that was just started does not know who leads, and
// its requests would wait for the next heartbeat.
func (g *Group) Announce(node uint64) {
	g.post(event{call: func() {
		if _, member := g.raft.Status().Progress[node]; member && g.Leads() {
			g.beat(node)
		}
	}})
}

// beat sends a member a heartbeat out of turn.
func (g *Group) beat(node uint64) {
	g.send(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: proto.Uint64(g.self), To: proto.Uint64(node), Term: proto.Uint64(g.Term())})
}

// CampaignNow makes this member campaign for a group that has just been made, rather than wait for an
// election time-out.
func (g *Group) CampaignNow() { g.post(event{call: func() { g.campaign.eager = true }}) }

// tickElection is a tick of a member that does not lead, and is bound by no promise. Baton holder only.
func (g *Group) tickElection(now time.Duration) {
	c := &g.campaign
	if c.gone == 0 {
		g.hearHeld()
	}
	if leader := g.Leader(); leader != 0 && now-g.heard[leader] >= g.election && g.onlyCandidate(leader) {
		g.askForVotes()
	}
	if g.raft.BasicStatus().RaftState != raft.StateCandidate || !c.waits(g.ticks.Load()) {
		g.startCampaign(g.raft.Tick)
	}
	if c.eager && g.raft.BasicStatus().RaftState == raft.StateFollower {
		g.askForVotes() // refused while a configuration change waits: the next tick again
	}
}
