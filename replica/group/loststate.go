package group

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A member that has forgotten what it answered for must not count as it did. A vote that it gave it might give again in the same term; a
// primary might commit what only itself has, since it takes what this member had for still there; and a candidate might win by this vote
// that lacks what was acknowledged.
//
// None of that can happen in a term that began, without this member's vote, when the loss was known:
//   - its primary was elected by a majority of the others. That shares a member with every majority that ever acknowledged an entry or
//     elected anybody, one that has forgotten nothing: so the primary has all that was acknowledged, and is the only one of its term;
//   - it counts on nothing that this member said before.
//
// So the member keeps silent until there is such a term: it neither votes nor stands nor answers a primary of an earlier one. It asks the
// others (replica/incarnation_recovery.go); a primary that hears of the loss for the first time in its own term hands over, which costs 5 to 20 ms. Then
// the member is brought up to date as any other that lags, by what it lacks. It votes again when it has an entry of such a term: whom it votes
// for from then on has all that was ever acknowledged. (Viewstamped replication recovers a replica that has lost its disk in the
// same way: Liskov and Cowling, Viewstamped Replication Revisited, section 4.3.)
//
// Of two members there is no majority without the one that has forgotten. But then both had all that was acknowledged: it votes for the other one.

// amnesia is what a member knows of its own loss. Baton holder only.
type amnesia struct {
	loss   uint64 // its name; 0: nothing is forgotten
	from   uint64 // the first term that began when it was known; 0: there is none yet
	needed bool   // the others have no majority without this member
	unsaid int    // ticks since a primary was heard
}

// known is what a member knows of another one's loss: since which term.
type known struct{ loss, term uint64 }

// MarkStateLost has this member take part no more as if it remembered what it has answered for.
func (g *Group) MarkStateLost(loss uint64) {
	g.post(event{call: func() {
		if g.amnesia.loss != 0 {
			return // that one covers all that was lost before
		}
		g.amnesia = amnesia{loss: loss}
		if g.raft.BasicStatus().RaftState == raft.StateFollower {
			_ = g.raft.ForgetLeader()
			return
		}
		g.stepDown()
	}})
}

// stepDown gives up a leadership or a candidacy. Raft has no way for that but to hear of a later term.
func (g *Group) stepDown() {
	_ = g.raft.Step(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), From: proto.Uint64(g.self), To: proto.Uint64(g.self),
		Term: proto.Uint64(g.raft.BasicStatus().GetTerm() + 1), Reject: proto.Bool(true)})
}

// mustDrop reports whether a member that has forgotten, or is about to leave service, must not hear m. What the log and the applier say is heard.
func (g *Group) mustDrop(m *raftpb.Message) bool {
	if g.amnesia.loss == 0 {
		return g.parts() && m.GetTerm() <= g.divergence.term && fromPrimary(m)
	}
	return g.amnesia.deaf(m)
}

func (a *amnesia) deaf(m *raftpb.Message) bool {
	if a.loss == 0 {
		return false
	}
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		return !a.needed
	case raftpb.MsgTimeoutNow:
		return true
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		a.unsaid = 0
		return a.from == 0 || m.GetTerm() < a.from
	}
	return false
}

// fromPrimary reports whether only a primary sends m.
func fromPrimary(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

// remember is a tick of a member that has forgotten: it does not stand, and counts again when its log has an entry of a term from
// which on it may.
func (g *Group) remember() {
	if g.amnesia.unsaid++; time.Duration(g.amnesia.unsaid)*g.opt.Heartbeat > g.election {
		_ = g.raft.ForgetLeader() // or Raft would take it for alive, and refuse to vote for another one
	}
	last, err := g.store.LastIndex()
	if err != nil || g.amnesia.from == 0 {
		return
	}
	if term, err := g.store.Term(last); err == nil && term >= g.amnesia.from {
		g.amnesia = amnesia{}
		g.host.Regained()
	}
}

// PeerLostState is told that another member has forgotten what it answered for, and gives the term from which on it may take part, as far as this
// member knows: its own, if it leads and knew of the loss before. needed: there is no majority without that member.
// handOver: this member should give its leadership away, so that there is such a term.
func (g *Group) PeerLostState(node, loss uint64) (term uint64, needed, handOver bool) {
	done := make(chan struct{})
	g.post(event{closing: done, call: func() {
		defer close(done)
		st := g.raft.Status()
		if g.losses[node].loss != loss {
			g.losses[node] = known{loss, st.GetTerm()}
		}
		votes := map[uint64]bool{}
		for id := range st.Config.Voters.IDs() {
			votes[id] = id != node
		}
		needed = len(votes) == 2 && st.Config.Voters.VoteResult(votes) != quorum.VoteWon
		if g.Leads() && g.amnesia.loss == 0 {
			if g.hasForgotten(node) {
				handOver = !needed
			} else {
				term = g.term
			}
		}
	}})
	<-done
	return term, needed, handOver
}

// BeginTerm has another term begin: this member hands over, or has a witness elect it again where nobody else could lead. It may
// fail: who needs the term asks again.
func (g *Group) BeginTerm(ctx context.Context) {
	if g.HandOver(ctx, 0) == nil || ctx.Err() != nil {
		return
	}
	g.post(event{call: func() {
		now := g.opt.Clock()
		if g.Leads() && slices.ContainsFunc(g.witnessTracker.witnesses, func(id uint64) bool { return g.alive(id, now) && !g.hasForgotten(id) }) {
			g.lease.giveUp(g.view.Load())
			g.stepDown()
			g.askForVotes()
		}
	}})
}

// hasForgotten reports whether a member may have answered in this term for what it has forgotten. Baton holder only.
func (g *Group) hasForgotten(node uint64) bool {
	k := g.losses[node]
	return k.loss != 0 && k.term >= g.view.Load().Term
}

// SetRejoinTerm is told what another member knows of this one's loss.
func (g *Group) SetRejoinTerm(term uint64, needed bool) {
	g.post(event{call: func() { g.amnesia.mayHear(term, needed) }})
}

func (a *amnesia) mayHear(term uint64, needed bool) {
	if a.needed = a.needed || needed; term != 0 && (a.from == 0 || term < a.from) {
		a.from = term
	}
}

// CountAlone has the only member of a group count: nobody else can have what it has forgotten.
func (g *Group) CountAlone() {
	g.post(event{call: func() {
		if voters := g.raft.Status().Config.Voters.IDs(); g.amnesia.loss != 0 && len(voters) == 1 {
			g.amnesia = amnesia{}
			g.host.Regained()
		}
	}})
}
