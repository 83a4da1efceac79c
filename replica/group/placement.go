package group

import (
	"log/slog"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/lead"
)

// This file gives the ranking (replica/internal/lead) its facts, and acts on its result. Only the owner of the
// Raft loop may call the unexported functions.

// placement is a member's record of handovers. Raft loop owner only.
type placement struct {
	slowness func(node uint64) lead.Reason // Config.Slowness

	incoming     lead.Handover // the last one that a leader has offered to this member
	incomingTerm uint64        // the term that it would begin
	outgoing     lead.Handover // the last one that this leader has started
	retryAt      time.Duration // the ranking starts no handover before this time
}

// begin returns how a leadership of this member has come about.
func (p *placement) begin(term uint64) lead.Handover {
	p.outgoing, p.retryAt = lead.Handover{}, 0
	if p.incomingTerm == term {
		return p.incoming
	}
	return lead.Handover{Reason: lead.Elected}
}

// describeMembers returns the facts about this leader, and about the voters that could take over.
func (g *Group) describeMembers(now time.Duration) (own lead.Member, others []lead.Member) {
	// Beside a witness, both ports carry every write.
	portsMatter := g.Volume != nil && len(g.witnessTracker.witnesses) == 0
	own = lead.Member{ID: g.self, Stalled: g.opt.DiskHealth.IsStalled(), Links: g.links.cost(0), Space: g.space.lackOf(g.space.measured()),
		Slow: g.placement.slowness(g.self), Chosen: g.view.Load().chosen.Load()}
	if own.Slow == 0 && g.host.SlowLog() {
		own.Slow = lead.SlowLog
	}
	if portsMatter {
		own.PortBytesPerSecond = g.opt.PortBytesPerSecond
	}
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == g.self || pr.IsLearner || g.host.IsWitness(id) || pr.State != tracker.StateReplicate || !g.net.Connected(id) || g.hasLostState(id) {
			return
		}
		l := &g.members.get(id).leadership
		m := lead.Member{ID: id, Stalled: l.diskStalled, Links: g.links.costOf(id, now), Space: g.space.lackOf(g.space.reported[id]),
			Slow: g.placement.slowness(id), HasGuests: id == g.senders.mainUser(),
			Release: l.release, Synced: pr.Match, ApplyLags: l.applyLags, Load: g.host.Burden(id),
			Behind: !l.logReported || !g.alive(id, now) || !g.upToDate(pr.Match, g.earlyApply.committed)}
		if l.slowLog {
			m.Slow = lead.SlowLog
		}
		if portsMatter {
			m.PortBytesPerSecond = l.portBytesPerSecond
		}
		others = append(others, m)
	})
	return own, others
}

// placeLeader gives up the leadership if another member should have it. The leader calls it on each tick.
func (g *Group) placeLeader(now time.Duration) {
	committed := g.earlyApply.committed
	g.commitWait.tick(g.durable, committed, now)
	if reason := g.links.tick(now, g.witnessTracker.losesSplit(now), g.commitWait.beganBy(now-g.election, committed)); reason != "" {
		g.Log.Warn("this node steps down as primary", "event", "primary-steps-down", "reason", reason)
		g.links.abstain(now)
		g.endTerm(now)
		return
	}
	// A preference waits for the end of a window, so that an admin's choice can arrive first.
	endsWindow := g.senders.tick(now, g.operations)
	to, why := lead.Better(g.describeMembers(now))
	if to != 0 && now >= g.placement.retryAt && (why.Fault() != "" || endsWindow && !isLinkFaulty(g.host, to)) {
		// A handover that fails blocks writes for an election timeout.
		g.placement.retryAt = now + settleElections*g.election
		g.transferTo(to, why)
	}
}

// IsUsedEvenly reports whether this member leads, and no single node has sent most of the operations
// for a while. The leader's place then matters little to the clients. It is false if an admin has chosen the leader.
func (g *Group) IsUsedEvenly() bool {
	return g.Leads() && !g.view.Load().chosen.Load() && g.senders.isEven()
}

// Spread tells the ranking which members lead fewer busy volumes, and hands over if that decides.
func (g *Group) Spread(leadsFewer func(node uint64) bool) {
	g.post(event{call: func() {
		own, others := g.describeMembers(g.opt.Clock())
		for i, m := range others {
			others[i].LeadsFewer = leadsFewer(m.ID) && !isLinkFaulty(g.host, m.ID)
		}
		if to, why := lead.Better(own, others); why == lead.Balance {
			g.transferTo(to, why)
		}
	}})
}

// transferTo starts every handover, unless one is in progress. The leader first gives up its lease for the rest of
// the term, because from then on the target may win an election at any moment.
func (g *Group) transferTo(to uint64, why lead.Reason) {
	if st := g.raft.BasicStatus(); st.RaftState != raft.StateLeader || st.LeadTransferee != 0 {
		return
	}
	v := g.view.Load()
	if h := (lead.Handover{Reason: why, From: g.self, EndsChoice: v.chosen.Load()}); h != g.placement.outgoing {
		g.placement.outgoing = h
		logHandover(g.Log.With("peer", g.host.NameOf(to), "reason", h.Explain(g.host.NameOf(g.self)), "code", why.String()), why)
	}
	g.lease.giveUp(v, g.opt.Clock())
	g.raft.TransferLeader(to)
}

// logHandover logs a handover. Some reasons have released events of their own.
func logHandover(log *slog.Logger, why lead.Reason) {
	switch why {
	case lead.UnreachableVoters, lead.FaultyLinks:
		log.Warn("handing over to a node with better network links", "event", "primary-leaves")
	case lead.SlowPort:
		log.Info("handing over to a node with a faster network port", "event", "primary-faster-port")
	case lead.Guests:
		log.Info("handing over to the node that most requests come from", "event", "primary-follows")
	case lead.Balance:
		log.Info("handing over to a node with fewer busy volumes", "event", "primary-spread")
	default:
		log.Info("handing over", "event", "primary-handover")
	}
}
