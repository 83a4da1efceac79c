package group

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/transport"
	"trinas/replica/wal"
)

// step passes one message to Raft, subject to the lease rules (lease.go).
func (g *Group) step(e *event) {
	m := e.msg
	from := m.GetFrom()
	if g.mustDrop(m) || g.withholdsVote(m) {
		return
	}
	if IsTimed(m) || IsVote(m) {
		g.members.get(from).noteHeard(g.when(e))
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if g.hasNoConfig() || m.GetType() == raftpb.MsgPreVote && g.links.abstains(g.opt.Clock()) {
			return
		}
		// Read the clock instead of using the event's earlier time: a request that is held after
		// forget has released the others would wait forever.
		if g.campaign.holds(m, g.lease.forbidsVote(m, g.opt.Clock())) {
			return
		}
	case raftpb.MsgApp, raftpb.MsgSnap:
		if m.GetTerm() >= g.term && !g.compare(m) || g.entryFilter.holdsBack(m) {
			return
		}
	case raftpb.MsgAppResp:
		sender := g.members.get(from)
		sender.leadership.resyncing, sender.leadership.unanswered = false, unansweredAppend{}
		if !m.GetReject() && m.GetTerm() == g.term {
			sender.leadership.answered = true
		}
	case raftpb.MsgStorageAppendResp:
		if m.GetTerm() == g.term { // entries are never overwritten within a term
			g.durable = max(g.durable, m.GetIndex())
		}
	case raftpb.MsgVoteResp:
		if m.GetReject() && m.GetTerm() == g.term {
			g.retrySplitVote(from)
		}
		if g.host.IsWitness(from) {
			g.witnessTracker.reaches = reachedNodesIn(m)
		}
	case raftpb.MsgTimeoutNow:
		g.placement.incoming, g.placement.incomingTerm = handoverIn(m), m.GetTerm()+1
	case raftpb.MsgHeartbeat:
		if m.GetTerm() >= g.term {
			g.lease.promise(from, m.GetTerm(), e.round, g.when(e))
			g.resync.awaited.Store(commitsStalledIn(m))
			g.forwarder.hear(adviceIn(m), m.GetTerm())
		}
	case raftpb.MsgHeartbeatResp:
		if v := g.view.Load(); v.Leader == g.self && m.GetTerm() == v.Term {
			now := g.when(e)
			g.lease.answered(from, e.round, now)
			g.lease.renew(v, now)
			g.space.note(from, e.freeSpace)
			sender := g.members.get(from)
			sender.leadership.slowLog, sender.leadership.logReported = e.slow, true
			if g.host.IsWitness(from) {
				g.witnessTracker.reaches = reachedNodesIn(m)
				g.hearWitness(m)
			} else {
				cost, known := linkCostIn(m)
				g.links.hear(from, cost, known, now)
				sender.leadership.backlog, sender.leadership.applyLags = backlogIn(m), applyLagsIn(m)
				sender.leadership.diskStalled, sender.leadership.release = diskStalledIn(m), releaseIn(m)
				sender.leadership.portBytesPerSecond, sender.leadership.keepsCopies = portSpeedIn(m)
			}
		}
	}
	g.store.outlines = m.GetType() == raftpb.MsgTimeoutNow
	err := g.raft.Step(m)
	g.store.outlines = false
	if g.lostTail != nil && m.GetType() == raftpb.MsgHeartbeat {
		g.lostTail.heartbeatTerm = m.GetTerm()
	}
	if err != nil {
		g.Log.Debug("raft refused a message", "type", m.GetType(), "from", from, "err", err)
	}
}

// hasNoConfig reports whether this member knows no configuration. It is then either new, or a
// former member that has forgotten its votes. It must not vote until the leader has brought it up
// to date.
func (g *Group) hasNoConfig() bool { return len(g.raft.Status().Config.Voters.IDs()) == 0 }

// when returns a time between the arrival of e and now. The node reads the clock once per event for
// all groups that the event concerns, because even an idle node has hundreds of group events per
// second and each reading is a system call.
//
// A slightly old time is safe for leases. The leader then counts from before it sent the heartbeat,
// so its lease ends earlier. A follower's promise still counts from after the heartbeat arrived,
// and therefore from after it was sent. Checking a promise against an old time only makes it last
// longer.
func (g *Group) when(e *event) time.Duration {
	if e.at == 0 {
		return g.opt.Clock()
	}
	return e.at
}

// A group is idle once it has had no operation or read for restAfter ticks. An idle group sends
// heartbeats only on every RestBeat-th tick. That is the same tick for all groups of a node,
// because waking a node costs more than the work that follows. A lease lasts for three ticks, so
// the first read after an idle period may need a ReadIndex round. A follower waits for ten ticks
// before it campaigns.
const (
	restAfter = 10
	RestBeat  = 4
)

// tick does the group's periodic work. beat says whether idle groups send heartbeats on this tick.
func (g *Group) tick(now time.Duration, beat bool) {
	g.ticks.Add(1)
	g.marks.note(g.earlyApply.committed)
	leads := g.Leads()
	if g.lostTail != nil {
		g.tickLostTail()
	}
	if g.stateLoss.loss != 0 {
		g.tickRecovery()
	} else if g.hasDiverged() {
		g.tickDiverged(now)
	} else if leads || !g.lease.promised(now) {
		if reads := g.count.reads.Load(); reads != g.readBefore {
			g.readBefore, g.idle = reads, 0
		}
		if g.idle++; !leads {
			g.tickElection(now)
		} else if g.idle < restAfter || beat {
			g.raft.Tick() // not via startCampaign, which omits entry data: a leader sends entries
		}
		if g.idle >= restAfter {
			g.restedAt = now
		}
	}
	if leads {
		g.lease.renew(g.view.Load(), now)
		g.space.dropSilent(now - g.election)
		g.paceWrites(g.view.Load(), now)
		for _, m := range g.members {
			m.leadership.references.dropOld(g.ticks.Load(), g.opt.Heartbeat)
		}
		g.appended.note(g.logNow(now))
		g.resendSnapshots(now)
		g.witnessTracker.findExcluded(now)
		g.updateWitnessPosition(now)
		g.sendCommits()
		g.placeLeader(now)
		g.regainLease(now)
	}
}

// sendCommits sends the commit index to the followers without waiting for new entries to carry it.
// Raft loop owner only.
func (g *Group) sendCommits() {
	for to, m := range g.commits {
		g.enqueue(to, transport.Message{Group: g.ID, Raft: m})
	}
	clear(g.commits)
}

// processReady drains Raft's Ready and dispatches the work to the log, the applier and the network.
// None of them blocks.
func (g *Group) processReady() {
	for g.raft.HasReady() {
		g.store.applies = true
		rd := g.raft.Ready()
		g.store.applies = false
		g.restoreData(rd.Entries)
		g.noteView(&rd)
		g.noteReferences(rd.Entries)
		g.earlyApply.noteCommit(&rd)
		var appendMsg *raftpb.Message
		var votes []*raftpb.Message // vote requests
		for _, m := range rd.Messages {
			switch m.GetTo() {
			case raft.LocalAppendThread:
				appendMsg = m
			case raft.LocalApplyThread:
				es := m.GetEntries()
				g.earlyApply.handedOut(es[len(es)-1].GetIndex())
				g.toApplier(m)
			default:
				if m.GetType() == raftpb.MsgVote {
					votes = append(votes, m)
				} else {
					g.send(m)
				}
			}
		}
		if appendMsg != nil { // always true if there are vote requests, because the term is new
			// Send vote requests only once the candidate's own vote is durable. Raft would send
			// them at once, and count its own vote when that is durable. Members with faster disks
			// could then elect this one before its vote is on disk. After a crash it could be
			// elected a second time in the same term, and create different entries with the same
			// index and term.
			appendMsg.Responses = append(g.answerPreVotes(appendMsg.Responses), votes...)
			g.append(appendMsg)
		}
		g.applyEarly()
		for _, rs := range rd.ReadStates {
			g.reads.answer(rs)
		}
	}
	for to, ms := range g.outbox {
		if len(ms) > 0 && !g.moreProposals {
			if g.net.Send(to, ms) {
				g.raft.ReportUnreachable(to)
				g.raft.ReportSnapshot(to, raft.SnapshotFailure)
			}
			clear(ms)
			g.outbox[to] = ms[:0]
		}
	}
}

// answerPreVotes sends granted pre-votes at once and returns the remaining responses, which must
// wait for the log. A granted pre-vote promises nothing: it only says that a vote would be granted.
// Raft still makes it wait for the log, so a slow log would delay a candidate twice.
func (g *Group) answerPreVotes(answers []*raftpb.Message) []*raftpb.Message {
	return slices.DeleteFunc(answers, func(m *raftpb.Message) bool {
		now := m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject() && m.GetTo() != g.self
		if now {
			g.send(m)
		}
		return now
	})
}

// append queues entries and hard state for the node's log. Raft's responses are delivered once the
// write is durable: to peers directly from the log's goroutine, and to this member as events.
func (g *Group) append(m *raftpb.Message) {
	if g.installing {
		g.deferAppend(g.appendVote(m))
		return
	}
	a := wal.Append{Group: g.store.Group, Entries: m.GetEntries()}
	if m.Term != nil || m.Vote != nil || m.Commit != nil {
		a.HardState = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
		a.Sync = g.noteVote(m)
	}
	if len(a.Entries) > 0 {
		a.Sync = true
		g.durable = min(g.durable, a.Entries[0].GetIndex()-1)
	}
	g.earlyApply.note(a.Entries, g.Leads())
	if n := len(g.accepted); n > 0 && len(a.Entries) >= n {
		g.proposed.accept(g.accepted, a.Entries[len(a.Entries)-n:])
		clear(g.accepted)
		g.accepted = g.accepted[:0]
	}
	if !raft.IsEmptySnap(m.GetSnapshot()) {
		g.install(m)
		return
	}
	answers, prompt := m.GetResponses(), g.inline && len(a.Entries) <= 1
	a.Done = func(err error) { g.answer(answers, prompt, err) }
	a.Lend = prompt
	g.toLog(a)
}

// toLog submits an append to the log. Every append passes through here. Raft loop owner only.
func (g *Group) toLog(a wal.Append) {
	g.adoptStaged(&a)
	g.logWakePending, a.Lend = g.logWakePending || a.Lend, a.Lend || g.moreProposals
	g.wal.Append(a)
}

// noteVote records the term and vote that m persists, and reports whether they have changed.
func (g *Group) noteVote(m *raftpb.Message) bool {
	if m.GetTerm() == g.term && m.GetVote() == g.vote {
		return false
	}
	g.term, g.vote = m.GetTerm(), m.GetVote()
	g.campaign.noteVote(g.vote, g.opt.Clock())
	return true
}

// answer delivers the responses that Raft attached to a log write, once that write is durable.
func (g *Group) answer(ms []*raftpb.Message, prompt bool, err error) {
	if err != nil {
		g.host.LogFailed(err)
		return
	}
	var own [4]event
	events := own[:0]
	var out []transport.Message // consecutive messages to one node, sent together
	for i, m := range ms {
		to := m.GetTo()
		if to == g.self {
			events = append(events, event{msg: m})
			continue
		}
		out = append(out, transport.Message{Group: g.ID, Raft: m, Prompt: prompt})
		if i+1 == len(ms) || ms[i+1].GetTo() != to {
			g.net.Send(to, out)
			out = out[:0]
		}
	}
	if len(events) > 0 {
		g.post(events...)
	}
}

// send queues a message for a peer until the end of this round.
func (g *Group) send(m *raftpb.Message) {
	to := m.GetTo()
	if isLeaderMessage(m) && g.host.IsWitness(to) {
		if m.GetType() != raftpb.MsgHeartbeat {
			return // a witness receives no entries and never leads
		}
		if g.witnessTracker.mark.Term == m.GetTerm() {
			putWitnessPosition(m, g.witnessTracker.mark)
		}
	}
	out := transport.Message{Group: g.ID, Raft: m, Prompt: g.inline}
	switch m.GetType() {
	case raftpb.MsgApp:
		if g.members.get(to).leadership.resyncing {
			return // Raft would repeat it with every heartbeat
		}
		g.attachPrevChecksum(m)
		if len(m.GetEntries()) == 0 {
			g.commits[to] = m // the next append or the next tick sends the commit index
			return
		}
		l := &g.members.get(to).leadership
		if !l.unanswered.allows(m.GetEntries(), g.ticks.Load(), g.opt.Heartbeat) {
			return
		}
		delete(g.commits, to)
		l.references.use(m)
	case raftpb.MsgHeartbeat:
		if out.Round = int64(g.moment); out.Round == 0 {
			out.Round = int64(g.opt.Clock())
		}
		if g.commitWait.beganBy(time.Duration(out.Round)-g.election, g.earlyApply.committed) {
			putCommitsStalled(m)
		}
		putAdvice(m, g.pacer.Advice(to))
	case raftpb.MsgHeartbeatResp:
		out.Round = g.lease.echo(to, m.GetTerm())
		out.Free, out.Slow = uint64(g.space.measured()), g.host.SlowLog()
		putLinkCost(m, g.links.cost(to))
		putRanks(m)
		putBacklog(m, g.ownBacklog())
		putPortSpeed(m, g.opt.PortBytesPerSecond)
		if g.opt.DiskHealth.IsStalled() {
			putDiskStalled(m)
		} else if g.applyLags() {
			putApplyLags(m)
		}
	case raftpb.MsgTimeoutNow:
		putHandover(m, g.placement.outgoing)
	case raftpb.MsgPreVote:
		if g.resuming || g.links.abstains(g.opt.Clock()) || g.host.SlowLog() && g.campaign.yields(g.opt.Clock()) {
			return // do not campaign: other members are better candidates
		}
		g.lostTail.markLostTail(m)
	case raftpb.MsgPreVoteResp:
		g.lostTail.markLostTail(m)
	}
	g.enqueue(to, out)
}

func (g *Group) enqueue(to uint64, m transport.Message) { g.outbox[to] = append(g.outbox[to], m) }

// Leads reports whether this member is the leader. Any goroutine may call it.
func (g *Group) Leads() bool { return g.view.Load().Leader == g.self }

// noteView publishes a new View when the leader or term changes. If this member's leadership has
// ended, it fails the pending proposals and reads.
func (g *Group) noteView(rd *raft.Ready) {
	old := g.view.Load()
	leader, term := old.Leader, old.Term
	if rd.SoftState != nil {
		leader = rd.SoftState.Lead
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		term = rd.HardState.GetTerm()
	}
	if leader == old.Leader && term == old.Term {
		return
	}
	v := newView(leader, term)
	g.witnessTracker.reset()
	if leader != 0 {
		g.members.get(leader).noteHeard(g.opt.Clock())
	}
	if v.Leader == g.self {
		v.readyAt = math.MaxUint64 // serve nothing unless the term's first entry is found
		for _, e := range rd.Entries {
			if e.GetTerm() == v.Term {
				v.readyAt = e.GetIndex()
				break
			}
		}
		if g.Volume != nil {
			g.Volume.MarkConsistent(v.readyAt) // all entries ever applied on any member precede it
			v.pipeline = g.newPipeline(v)
		}
		g.lease.lead(v, g.raft.Status().Config.Voters)
		g.senders.lead(g.opt.Clock(), g.operations())
		g.grantedReadLeases.lead(g.opt.Clock())
		for _, m := range g.members {
			m.leadership = memberLeadership{}
		}
		g.uncounted, g.commitWait, v.handover = uncounted{}, commitWait{}, g.placement.begin(v.Term)
		g.pacer.reset(g.earlyApply.committed, &g.opt)
		g.marks.begin(g.earlyApply.committed)
		g.appended.begin(g.logNow(g.opt.Clock()))
		g.space.lead()
		g.witnessTracker.findExcluded(g.opt.Clock())
		g.paceWrites(v, g.opt.Clock())
	}
	if v.Leader == 0 && old.Leader != 0 {
		now := g.opt.Clock()
		g.campaign.lost(now, g.lease.heard(old.Leader, now))
	}
	g.campaign.changed(v.Leader)
	g.links.noteLeader(old.Leader, v.Leader, g.opt.Clock())
	g.view.Store(v)
	if old.Leader == g.self {
		clear(g.commits)
		g.earlyApply.stop()
		g.failAccepted()
		g.proposed.abandon()
		g.pacer.reset(g.earlyApply.committed, &g.opt)
		g.reads.abandon()
	}
	old.end()
	if v.Leader != 0 && v.Leader != old.Leader {
		g.count.primaries.Add(1)
		without := time.Duration(0) // time without a leader, as far as this node knows
		if old.Leader == 0 {
			without = g.opt.Clock() - g.campaign.heard
		}
		g.Log.Info("primary changed", "event", "primary", "primary", g.host.NameOf(v.Leader), "term", v.Term,
			"took", without.Round(time.Millisecond))
	}
}

func (g *Group) failAccepted() {
	for _, p := range g.accepted {
		p.fail(ErrNotPrimary)
	}
	clear(g.accepted)
	g.accepted = g.accepted[:0]
}

// TellCommits schedules sendCommits in the Raft loop. Any goroutine may call it.
func (g *Group) TellCommits() { g.post(event{call: g.sendCommits}) }
