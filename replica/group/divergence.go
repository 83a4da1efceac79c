package group

import (
	"errors"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// This file detects diverged logs. If a node was restored from a backup (loststate.go) while no
// node that could notice was up, a majority may have continued without some acknowledged entries.
// Raft cannot detect that, for two reasons. First, it assumes that entries with the same index and
// term are identical, but a forgotten term may be used twice. Second, a follower responds to an
// append below its commit index with that index, without comparing the entries. The leader takes
// the response as proof that both logs match up to there, and commits entries that only it has.
//
// So followers compare the logs themselves. Until a follower has acknowledged an append in the
// current term, the leader's appends carry the index and checksum of the newest preceding entry
// with data (sparefields.go). Older versions neither send nor check these. A follower whose entries
// differ from the leader's leaves service. Both histories may have been acknowledged, so an
// administrator must decide which one to keep.

// ErrOtherHistory is the failure of a member whose log has diverged from the leader's.
var ErrOtherHistory = errors.New("it holds other writes than the primary does, and both may have been acknowledged: another node " +
	"came back with an older data directory while this one was away")

// attachPrevChecksum adds the index and checksum of the newest preceding entry with data to an append. It
// does so until the recipient's log has been compared with this member's.
func (g *Group) attachPrevChecksum(m *raftpb.Message) {
	if g.members.get(m.GetTo()).leadership.answered || m.GetIndex() > g.durable {
		return
	}
	if index, crc := g.store.Sum(m.GetIndex()); index > 0 {
		putPrevChecksum(m, index, crc)
	}
}

// compare checks a leader's append or snapshot against the local log, and reports whether the
// message may be passed to Raft. If the logs have diverged, it takes this member out of service
// (see part).
func (g *Group) compare(m *raftpb.Message) bool {
	commit := g.earlyApply.committed
	if m.GetType() == raftpb.MsgSnap {
		at := m.GetSnapshot().GetMetadata()
		if same, known := g.sameTerm(at.GetIndex(), at.GetTerm()); at.GetIndex() <= commit && known && !same {
			return g.onDivergence(m.GetTerm())
		}
		return true
	}
	same, known := true, false
	if at, leaderCRC, attached := prevChecksumIn(m); attached || m.GetIndex() < commit {
		same, known = g.sameTerm(m.GetIndex(), m.GetLogTerm())
		if attached && same && known {
			own, crc := g.store.Sum(at)
			same = own == 0 || own == at && crc == leaderCRC
			if !same {
				// Raft would append the new entries to a different history.
				return g.onDivergence(m.GetTerm())
			}
		}
	}
	if m.GetIndex() >= commit {
		return true
	}
	if known && !same {
		return g.onDivergence(m.GetTerm())
	}
	for _, e := range m.GetEntries() {
		if e.GetIndex() <= min(commit, g.durable) && g.store.Differs(e) {
			return g.onDivergence(m.GetTerm())
		}
	}
	// Drop an append without entries. It proves nothing about the entries up to the commit index,
	// but the leader would take the response as proof that they match.
	return len(m.GetEntries()) > 0
}

// divergence is the state of a member that has found its log to differ from that of the leader of
// term. The member leaves service, but only after a delay. Another member that has lost state stays
// silent until a later term begins (loststate.go), and this member's vote may be the only one
// available to begin that term. During the delay, this member ignores the leader and does not
// campaign. Only the owner of the Raft loop may access it.
type divergence struct {
	term  uint64
	since time.Duration // by the group's clock
}

// divergedWaitElections is the number of election timeouts for which a diverged member waits for a later
// term. Usually no member has lost state, and no such term begins.
const divergedWaitElections = 5

// onDivergence handles a divergence from the leader of term. On a follower's first divergence, and on
// further ones in the same term, it returns false, and the member leaves service later. Otherwise
// it takes the member out of service immediately, by a logReadPanic.
func (g *Group) onDivergence(term uint64) bool {
	if g.divergence.term == 0 && !g.Leads() {
		g.divergence = divergence{term, g.opt.Clock()}
	}
	if term != g.divergence.term {
		panic(logReadPanic{ErrOtherHistory})
	}
	return false
}

// hasDiverged reports whether this member has diverged and is still waiting for a later term before it
// leaves service.
func (g *Group) hasDiverged() bool { return g.divergence.term != 0 && g.term <= g.divergence.term }

// tickDiverged handles a tick of a diverged member that is waiting for a later term.
func (g *Group) tickDiverged(now time.Duration) {
	switch waited := now - g.divergence.since; {
	case waited > divergedWaitElections*g.election:
		panic(logReadPanic{ErrOtherHistory})
	case waited > g.election:
		// Otherwise Raft would consider the leader alive and refuse to vote for another member.
		_ = g.raft.ForgetLeader()
	}
}

// sameTerm reports whether this member's entry at index has the given term. known is false if the
// log has no entry at index, or if that entry is not durable yet.
func (g *Group) sameTerm(index, term uint64) (same, known bool) {
	own, err := g.store.Term(index)
	return own == term, err == nil && index <= g.durable
}
