package group

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/internal/lead"
)

// This file recovers a member that has lost state which it had acknowledged: votes or entries.
//
// Such a member must not count towards a quorum as before. It might vote a second time in the same
// term. A leader might commit an entry that only the leader has, because it assumes that this
// member still has its copy. And this member's vote might elect a candidate that lacks acknowledged
// entries.
//
// None of this can happen in a term that began after the loss was known, without this member's
// vote:
//   - The leader of that term was elected by a majority formed of the other members. That majority
//     shares a member with every majority that ever acknowledged an entry or elected a leader, and
//     the shared member has lost nothing. So the leader has all acknowledged entries and is the
//     only leader of its term.
//   - That leader relies on nothing that this member said before the loss.
//
// So the member stays silent until such a term exists: it does not vote, campaign, or respond to a
// leader of an earlier term. It asks the other members for such a term
// (replica/internal/incarnation/recovery.go). A leader that first learns of the loss during its own term
// hands over its leadership, which takes 5 to 20 ms. The member then catches up like any lagging
// follower, by receiving the data that it lacks. It votes again once it has an entry of such a
// term, because any candidate that it votes for from then on has all acknowledged entries.
// (Viewstamped Replication recovers a replica that has lost its disk in the same way: Liskov and
// Cowling, Viewstamped Replication Revisited, section 4.3.)
//
// A group of two has no majority without the member that lost its state. But in such a group both
// members had all acknowledged entries, so the member may vote for the other one.

// stateLoss tracks this member's recovery from its own state loss. Raft loop owner only.
type stateLoss struct {
	loss             uint64 // ID of the loss; 0: no state is lost
	from             uint64 // the first term that began after the loss was known; 0: none yet
	needed           bool   // the others have no majority without this member
	ticksSinceLeader int    // ticks since the last message from a leader
}

// peerLoss records another member's state loss: its ID, and the term in which this member learned of
// it. The ID is 0 if no loss is known.
type peerLoss struct{ id, term uint64 }

// MarkStateLost tells this member that it has lost acknowledged state. The member stops taking part
// in the group until it has recovered. loss is the ID of the loss. A recovery from another loss
// starts again.
func (g *Group) MarkStateLost(loss uint64) {
	g.post(event{call: func() {
		if g.stateLoss.loss == loss {
			return
		}
		g.stateLoss = stateLoss{loss: loss}
		if g.raft.BasicStatus().RaftState == raft.StateFollower {
			_ = g.raft.ForgetLeader()
			return
		}
		g.stepDown()
	}})
}

// stepDown makes a leader or candidate a follower. Raft has no API for this, so stepDown feeds it a
// message with a higher term.
func (g *Group) stepDown() {
	_ = g.raft.Step(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), From: new(g.self), To: new(g.self),
		Term: new(g.raft.BasicStatus().GetTerm() + 1), Reject: new(true)})
}

// mustDrop reports whether m must be ignored because this member has lost state, is resuming a
// resync, or has diverged and is about to leave service. Messages from the local log and applier are
// never dropped.
func (g *Group) mustDrop(m *raftpb.Message) bool {
	if g.resuming && isLeaderMessage(m) && m.GetType() != raftpb.MsgHeartbeat {
		return true // even the answer to an old snapshot would make the replica look up to date
	}
	if g.stateLoss.loss == 0 {
		return g.hasDiverged() && m.GetTerm() <= g.divergence.term && isLeaderMessage(m)
	}
	return g.stateLoss.mustDrop(m)
}

// mustDrop reports whether m must be ignored during the recovery from a state loss.
func (a *stateLoss) mustDrop(m *raftpb.Message) bool {
	if a.loss == 0 {
		return false
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		return !a.needed
	case raftpb.MsgTimeoutNow:
		return true
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		a.ticksSinceLeader = 0
		return a.from == 0 || m.GetTerm() < a.from
	}
	return false
}

// isLeaderMessage reports whether m is of a type that only a leader sends.
func isLeaderMessage(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

// tickRecovery handles a tick while this member is recovering from a state loss. The member does not
// campaign. The recovery ends once its log has an entry of term stateLoss.from or later.
func (g *Group) tickRecovery() {
	if g.stateLoss.ticksSinceLeader++; time.Duration(g.stateLoss.ticksSinceLeader)*g.opt.Heartbeat > g.election {
		// Otherwise Raft would consider the leader alive and refuse to vote for another one.
		_ = g.raft.ForgetLeader()
	}
	last, err := g.store.LastIndex()
	if err != nil || g.stateLoss.from == 0 {
		return
	}
	if term, err := g.store.Term(last); err == nil && term >= g.stateLoss.from {
		g.stateLoss = stateLoss{}
		g.host.Regained()
	}
}

// PeerLostState records that another member has lost acknowledged state, and returns:
//   - term: the term from which that member may take part again, or 0 if this member knows of none.
//     It is the current term if this member leads and knew of the loss before the term began.
//   - needed: whether the group has no majority without that member.
//   - handOver: whether this member should transfer its leadership so that such a term begins.
func (g *Group) PeerLostState(node, loss uint64) (term uint64, needed, handOver bool) {
	done := make(chan struct{})
	g.post(event{closing: done, call: func() {
		defer close(done)
		st := g.raft.Status()
		if m := g.members.get(node); m.loss.id != loss {
			m.loss = peerLoss{loss, st.GetTerm()}
		}
		votes := map[uint64]bool{}
		for id := range st.Config.Voters.IDs() {
			votes[id] = id != node
		}
		needed = len(votes) == 2 && st.Config.Voters.VoteResult(votes) != quorum.VoteWon
		if g.Leads() && g.stateLoss.loss == 0 {
			if g.hasLostState(node) {
				handOver = !needed
			} else {
				term = g.term
			}
		}
	}})
	<-done
	return term, needed, handOver
}

// BeginTerm tries to start a new term. This member transfers its leadership or, if no other member
// can lead, has a witness elect it again. The attempt may fail, in which case the member that needs
// the new term asks again.
func (g *Group) BeginTerm(ctx context.Context) {
	if g.HandOverFor(ctx, 0, lead.LostState) == nil || ctx.Err() != nil {
		return
	}
	g.post(event{call: func() {
		now := g.opt.Clock()
		if g.Leads() && slices.ContainsFunc(g.witnessTracker.witnesses, func(id uint64) bool { return g.alive(id, now) && !g.hasLostState(id) }) {
			g.lease.giveUp(g.view.Load(), g.opt.Clock())
			g.stepDown()
			g.askForVotes()
		}
	}})
}

// hasLostState reports whether node may have lost state that it acknowledged in the current term.
// Raft loop owner only.
func (g *Group) hasLostState(node uint64) bool {
	k := g.members.get(node).loss
	return k.id != 0 && k.term >= g.view.Load().Term
}

// SetRejoinTerm passes on another member's answer about this member's state loss. term and needed
// are the results of PeerLostState on that member.
func (g *Group) SetRejoinTerm(term uint64, needed bool) {
	g.post(event{call: func() { g.stateLoss.setRejoinTerm(term, needed) }})
}

// setRejoinTerm records the earliest term in which this member may follow a leader again.
func (a *stateLoss) setRejoinTerm(term uint64, needed bool) {
	if a.needed = a.needed || needed; term != 0 && (a.from == 0 || term < a.from) {
		a.from = term
	}
}

// CountAlone ends the recovery from a state loss if the group has only one voter, because no other
// member can have the lost state.
func (g *Group) CountAlone() {
	g.post(event{call: func() {
		if voters := g.raft.Status().Config.Voters.IDs(); g.stateLoss.loss != 0 && len(voters) == 1 {
			g.stateLoss = stateLoss{}
			g.host.Regained()
		}
	}})
}
