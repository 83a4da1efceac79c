package group

import (
	"encoding/binary"
	"errors"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// Where a node was set back (loststate.go) and nobody was there who could know, a majority without what was acknowledged may have gone on. Raft cannot
// see that: it takes entries with the same index and term for the same, although a term that was forgotten may be used twice; and a member
// answers an append below its commit index with that index, and does not look whether the entries are the same. The primary takes
// the answer for what both have, and commits what only itself has.
//
// So a member compares. Until a primary has its first answer of a member in its term, its appends name the newest entry with data that they
// follow by its checksum (Message.Context; versions that do not know that ignore it, and send none). One that finds that it has other entries than
// the primary leaves service: both histories may have been acknowledged, and which one counts is for people to say.

// ErrOtherHistory is why.
var ErrOtherHistory = errors.New("it holds other writes than the primary does, and both may have been acknowledged: another node " +
	"came back with an older data directory while this one was away")

// sumBytes is what a Context has: index 8, checksum 4.
const sumBytes = 12

// nameEntry adds to an append which entry it follows, as long as the other member's log was not compared with this one's.
func (g *Group) nameEntry(m *raftpb.Message) {
	if g.answered[m.GetTo()] || m.GetIndex() > g.durable {
		return
	}
	if index, crc := g.store.Sum(m.GetIndex()); index > 0 {
		m.Context = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(nil, index), crc)
	}
}

// compare is asked before Raft gets an append or a snapshot of a primary; false: Raft shall not have it. It ends this member's part in the
// group when it has something else than the primary (part).
func (g *Group) compare(m *raftpb.Message) bool {
	commit := g.early.committed
	if m.GetType() == raftpb.MsgSnap {
		at := m.GetSnapshot().GetMetadata()
		if same, known := g.sameTerm(at.GetIndex(), at.GetTerm()); at.GetIndex() <= commit && known && !same {
			return g.part(m.GetTerm())
		}
		return true
	}
	same, known := true, false
	if named := m.GetContext(); len(named) == sumBytes || m.GetIndex() < commit {
		same, known = g.sameTerm(m.GetIndex(), m.GetLogTerm())
		if len(named) == sumBytes && same && known {
			at := binary.LittleEndian.Uint64(named)
			own, crc := g.store.Sum(at)
			same = own == 0 || own == at && crc == binary.LittleEndian.Uint32(named[8:])
			if !same {
				return g.part(m.GetTerm()) // Raft would take what follows for a continuation of it
			}
		}
	}
	if m.GetIndex() >= commit {
		return true
	}
	if known && !same {
		return g.part(m.GetTerm())
	}
	for _, e := range m.GetEntries() {
		if e.GetIndex() <= min(commit, g.durable) && g.store.Differs(e) {
			return g.part(m.GetTerm())
		}
	}
	// Without entries it says nothing of those up to the commit index, which the answer would be taken for.
	return len(m.GetEntries()) > 0
}

// divergence is a member's state once it has found that it has other writes than the primary of a term. It leaves service, but not yet: a member that has
// forgotten keeps silent until there is a later term (loststate.go), and this one's vote may be the only one left for that. Until then it hears
// no primary and does not stand. Baton holder only.
type divergence struct {
	term  uint64
	since time.Duration // by the group's clock
}

// partingElections is for how many election time-outs a member waits for such a term. Mostly nobody has forgotten anything, and there is none.
const partingElections = 5

// part has this member leave service; false: it does so later.
func (g *Group) part(term uint64) bool {
	if g.divergence.term == 0 && !g.Leads() {
		g.divergence = divergence{term, g.opt.Clock()}
	}
	if term != g.divergence.term {
		panic(logReadPanic{ErrOtherHistory})
	}
	return false
}

// parts reports whether this member is about to leave service, and the term is still the same.
func (g *Group) parts() bool { return g.divergence.term != 0 && g.term <= g.divergence.term }

// tickParting is a tick of such a member.
func (g *Group) tickParting(now time.Duration) {
	switch waited := now - g.divergence.since; {
	case waited > partingElections*g.election:
		panic(logReadPanic{ErrOtherHistory})
	case waited > g.election:
		_ = g.raft.ForgetLeader() // or Raft would take it for alive, and refuse to vote for another one
	}
}

// sameTerm reports whether this member's entry at index is of a term; known is false where the log has none there, or not yet.
func (g *Group) sameTerm(index, term uint64) (same, known bool) {
	own, err := g.store.Term(index)
	return own == term, err == nil && index <= g.durable
}
