package group

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/transport"
	"trinas/replica/wal"
)

// step gives Raft one message, with the lease's rules around it (lease.go).
func (g *Group) step(e *event) {
	m := e.msg
	from := m.GetFrom()
	if g.mustDrop(m) {
		return
	}
	if IsTimed(m) || IsVote(m) {
		g.heard[from] = g.when(e)
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if g.hasNoConfig() || m.GetType() == raftpb.MsgPreVote && g.abstains() {
			return
		}
		// The clock itself is looked at: what is held when forget has let the others go waits for ever.
		if g.campaign.holds(m, g.lease.forbidsVote(m, g.opt.Clock())) {
			return
		}
	case raftpb.MsgApp, raftpb.MsgSnap:
		if m.GetTerm() >= g.term && !g.compare(m) || g.holdsBack(m) {
			return
		}
	case raftpb.MsgAppResp:
		if !g.answered[from] && !m.GetReject() && m.GetTerm() == g.term {
			g.answered[from] = true
		}
	case raftpb.MsgStorageAppendResp:
		if m.GetTerm() == g.term { // in one term nothing is replaced
			g.durable = max(g.durable, m.GetIndex())
		}
	case raftpb.MsgVoteResp:
		if m.GetReject() && m.GetTerm() == g.term {
			g.standAgain(from)
		}
		if g.host.IsWitness(from) {
			g.witnessReaches = NodeSet(m.GetRejectHint())
		}
	case raftpb.MsgHeartbeat:
		if m.GetTerm() >= g.term {
			g.lease.promise(from, m.GetTerm(), e.round, g.when(e))
			g.resync.awaited.Store(m.GetRejectHint() != 0)
		}
	case raftpb.MsgHeartbeatResp:
		if v := g.view.Load(); v.Leader == g.self && m.GetTerm() == v.Term {
			now := g.when(e)
			g.lease.answered(from, e.round, now)
			g.lease.renew(v, now)
			g.noteRoom(from, e.room)
			g.slow[from] = e.slow
			if g.host.IsWitness(from) {
				g.witnessReaches = NodeSet(m.GetRejectHint())
				g.hearWitness(m)
			} else {
				g.hearCost(m, now)
			}
		}
	}
	g.store.outlines = m.GetType() == raftpb.MsgTimeoutNow
	err := g.raft.Step(m)
	g.store.outlines = false
	if err != nil {
		g.Log.Debug("raft refused a message", "type", m.GetType(), "from", from, "err", err)
	}
}

// hasNoConfig reports whether this member knows of no configuration: it is new, or was here before and has
// forgotten what it voted for. It has no vote before the leader has told it everything.
func (g *Group) hasNoConfig() bool { return len(g.raft.Status().Config.Voters.IDs()) == 0 }

// when is a time since e had come, and before now: the clock is read once for all groups that an event of a node is for,
// since there are hundreds each second of an idle one and each reading is a system call.
//
// No promise is broken by a time that has been. What the leader counts from is then earlier than it sent, and the lease
// ends earlier; a promise still counts from a time after the heartbeat had come, hence after it was sent, and whether one holds
// is asked as of earlier.
func (g *Group) when(e *event) time.Duration {
	if e.at == 0 {
		return g.opt.Clock()
	}
	return e.at
}

// A group that had no operation or read for restAfter ticks sends a heartbeat at every RestBeat-th only, which is the same one for all
// groups of a node: what wakes a node costs more than what is then done. A lease lasts for three ticks, so that the first
// read after a rest may have to ask the others; a secondary waits for ten before it campaigns.
const (
	restAfter = 10
	RestBeat  = 4
)

// tick is told the time, and whether groups at rest send their heartbeats at this one.
func (g *Group) tick(now time.Duration, beat bool) {
	g.ticks.Add(1)
	leads := g.Leads()
	if g.amnesia.loss != 0 {
		g.remember()
	} else if g.parts() {
		g.tickParting(now)
	} else if leads || !g.lease.promised(now) {
		if reads := g.count.reads.Load(); reads != g.readBefore {
			g.readBefore, g.idle = reads, 0
		}
		if g.idle++; !leads {
			g.tickElection(now)
		} else if g.idle < restAfter || beat {
			g.raft.Tick() // never without entries' data: a leader sends them
		}
	}
	if leads {
		g.lease.renew(g.view.Load(), now)
		g.dropRooms(now)
		g.marks.note(g.early.committed)
		g.resendSnapshots(now)
		g.findExcluded(now)
		g.keepMark(now)
		g.sendCommits()
		g.follow(now)
		g.noteWaiting(now)
		g.watchLinks(now)
	}
}

// sendCommits tells the others what is committed, without waiting for entries that would carry it.
// Baton holder only.
func (g *Group) sendCommits() {
	for to, m := range g.commits {
		g.enqueue(to, transport.Message{Group: g.ID, Raft: m})
	}
	clear(g.commits)
}

// proposeBatch steps the batch as one message: one append, one broadcast.
func (g *Group) proposeBatch() {
	g.batch = slices.DeleteFunc(g.batch, g.comesTooLate)
	if len(g.batch) == 0 || g.Leads() && g.delaysBatch() {
		return
	}
	ents := make([]*raftpb.Entry, len(g.batch))
	for i, p := range g.batch {
		ents[i] = &raftpb.Entry{Data: p.data, Type: p.kind.Enum()}
	}
	err := raft.ErrProposalDropped
	if g.Leads() {
		err = g.raft.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: proto.Uint64(g.self), Entries: ents})
	}
	if err != nil {
		for _, p := range g.batch {
			p.fail(ErrNotPrimary)
		}
	} else {
		g.accepted = append(g.accepted, g.batch...)
	}
	clear(g.batch)
	g.batch = g.batch[:0]
	// Entries that were accepted have their place now; hand them out before another MsgProp, so that
	// the tail of the next Ready's entries is exactly these proposals.
	g.processReady()
}

// comesTooLate fails a proposal that was for a leadership before this one.
func (g *Group) comesTooLate(p *proposal) bool {
	late := p.only != nil && p.only != g.view.Load()
	if late {
		p.fail(ErrNotSent)
	}
	return late
}

// processReady takes everything that Raft wants done and gives it to the log, the applier and the
// network. None of them blocks.
func (g *Group) processReady() {
	for g.raft.HasReady() {
		g.store.applies = true
		rd := g.raft.Ready()
		g.store.applies = false
		g.noteView(&rd)
		g.early.noteCommit(&rd)
		var appendMsg *raftpb.Message
		var votes []*raftpb.Message // requests
		for _, m := range rd.Messages {
			switch m.GetTo() {
			case raft.LocalAppendThread:
				appendMsg = m
			case raft.LocalApplyThread:
				es := m.GetEntries()
				g.early.handedOut(es[len(es)-1].GetIndex())
				g.toApplier(m)
			default:
				if m.GetType() == raftpb.MsgVote {
					votes = append(votes, m)
				} else {
					g.send(m)
				}
			}
		}
		if appendMsg != nil { // there is one with votes: the term is new
			// Votes are asked for once the candidate's own is durable. Raft asks at once, and counts its own
			// when it is: elected by others whose disks are swifter, then crashed, this member could be elected a second
			// time in the same term, and make other entries with the same index and term.
			appendMsg.Responses = append(g.answerPreVotes(appendMsg.Responses), votes...)
			g.append(appendMsg)
		}
		g.applyEarly()
		for _, rs := range rd.ReadStates {
			g.reads.answer(rs)
		}
	}
	for to, ms := range g.outbox {
		if len(ms) > 0 {
			if g.net.Send(to, ms) {
				g.raft.ReportUnreachable(to)
				g.raft.ReportSnapshot(to, raft.SnapshotFailure)
			}
			clear(ms)
			g.outbox[to] = ms[:0]
		}
	}
}

// answerPreVotes sends the answers that need not wait for the log, and gives the others. A pre-vote that is granted promises nothing:
// it says that a vote would be. Raft has it wait all the same, and then a candidate loses its time to a slow log twice.
func (g *Group) answerPreVotes(answers []*raftpb.Message) []*raftpb.Message {
	return slices.DeleteFunc(answers, func(m *raftpb.Message) bool {
		now := m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject() && m.GetTo() != g.self
		if now {
			g.send(m)
		}
		return now
	})
}

// append queues entries and hard state to the node's log. Raft's answers go out once they are
// durable: to peers straight from the log's goroutine, to ourselves as events.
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
	g.early.note(a.Entries, g.Leads())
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

// noteVote takes over the term and the vote that m has the log keep, and reports whether they are new.
func (g *Group) noteVote(m *raftpb.Message) bool {
	if m.GetTerm() == g.term && m.GetVote() == g.vote {
		return false
	}
	g.term, g.vote = m.GetTerm(), m.GetVote()
	g.campaign.noteVote(g.vote, g.opt.Clock())
	return true
}

// answer delivers what Raft wanted said once a log write was durable.
func (g *Group) answer(ms []*raftpb.Message, prompt bool, err error) {
	if err != nil {
		g.host.LogFailed(err)
		return
	}
	var own [4]event
	events := own[:0]
	var out []transport.Message // to one node; it leaves together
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
	if fromPrimary(m) && g.host.IsWitness(to) {
		if m.GetType() != raftpb.MsgHeartbeat {
			return // it gets no entries, and never leads
		}
		if g.witnessTracker.mark.Term == m.GetTerm() {
			g.witnessTracker.mark.putInto(m)
		}
	}
	out := transport.Message{Group: g.ID, Raft: m, Prompt: g.inline}
	switch m.GetType() {
	case raftpb.MsgApp:
		g.nameEntry(m)
		if len(m.GetEntries()) == 0 {
			g.commits[to] = m // the next entries tell the commit index as well; else the tick does
			return
		}
		delete(g.commits, to)
	case raftpb.MsgHeartbeat:
		if out.Round = int64(g.moment); out.Round == 0 {
			out.Round = int64(g.opt.Clock())
		}
		g.markWaiting(m, time.Duration(out.Round))
	case raftpb.MsgHeartbeatResp:
		out.Round = g.lease.echo(to, m.GetTerm())
		out.Free, out.Slow = uint64(g.host.Room()), g.host.SlowLog()
		m.RejectHint = proto.Uint64(1 + g.linkCost(to))
	case raftpb.MsgPreVote:
		if g.abstains() || g.host.SlowLog() && g.campaign.yields(g.opt.Clock()) {
			return // not campaigning: others are better
		}
	}
	g.enqueue(to, out)
}

func (g *Group) enqueue(to uint64, m transport.Message) { g.outbox[to] = append(g.outbox[to], m) }

// Leads reports whether this member is the leader. Baton holder only.
func (g *Group) Leads() bool { return g.view.Load().Leader == g.self }

// noteView publishes a change of leader or term, and fails what was proposed to a leadership
// that has ended.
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
	g.witnessTracker = newMarking()
	g.heard[leader] = g.opt.Clock()
	if v.Leader == g.self {
		v.readyAt = math.MaxUint64 // unless the term's first entry is found, nothing is served
		for _, e := range rd.Entries {
			if e.GetTerm() == v.Term {
				v.readyAt = e.GetIndex()
				break
			}
		}
		if g.Volume != nil {
			g.Volume.MarkConsistent(v.readyAt) // every entry that was ever applied anywhere is before it
		}
		g.lease.lead(v, g.raft.Status().Config.Voters)
		g.senders.lead(g.opt.Clock(), g.operations())
		g.readLeases.lead(g.opt.Clock())
		clear(g.answered)
		clear(g.rooms) // heartbeats tell it anew
		clear(g.slow)
		clear(g.snapshots)
		g.marks.begin(g.early.committed)
		g.findRoom()
		g.findExcluded(g.opt.Clock())
	}
	if v.Leader == 0 && old.Leader != 0 {
		now := g.opt.Clock()
		g.campaign.lost(now, g.lease.heard(old.Leader, now))
	}
	g.campaign.changed(v.Leader)
	g.noteLeader(old.Leader, v.Leader)
	g.view.Store(v)
	if old.Leader == g.self {
		clear(g.commits)
		g.early.stop()
		g.failAccepted()
		g.proposed.abandon()
		g.reads.abandon()
	}
	old.end()
	if v.Leader != 0 && v.Leader != old.Leader {
		g.count.primaries.Add(1)
		without := time.Duration(0) // how long there was none, as far as this node knows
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

// TellCommits is sendCommits for the node.
func (g *Group) TellCommits() { g.post(event{call: g.sendCommits}) }
