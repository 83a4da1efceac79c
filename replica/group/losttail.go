package group

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
)

// This file restricts the vote of a member whose log has discarded a tail that the member may have
// acknowledged (wal.LostTail). Raft elects a leader with all committed entries only because every
// voter remembers what it has acknowledged. So this member supports a candidate, itself included,
// only in these cases:
//   - The candidate's log reaches the last discarded entry. The member votes as it would have.
//   - Every other voter with data has shown a log that is not ahead of the candidate's. Then no
//     better candidate exists. Vote requests show the logs, so older releases take part too.
//   - A majority has been connected without a leader for the length of Options.LostTailWait. The
//     tail is usually just torn by a power cut, and the missing member may never return.
//
// Unlike a member that has lost state (loststate.go), this one follows any leader at once, so a
// group that has a leader notices nothing. The restriction ends when the member has caught up with
// a leader. If that leader relies on a discarded entry, its heartbeat causes ErrLostEnd instead.

// defaultLostTailWait covers the difference between the boot times of servers after a power cut.
const defaultLostTailWait = 3 * time.Minute

// reportAfterElections is the number of election timeouts after which a wait is reported.
const reportAfterElections = 3

// LostTail is what a member has discarded. The node stores it until Config.LostTailEnded is called.
type LostTail struct {
	// Unknown means that any entries may be missing. Otherwise Term and Index name the last
	// discarded entry, or are 0 if there is none.
	Unknown bool   `json:"unknown,omitempty"`
	Term    uint64 `json:"term,omitempty"`
	Index   uint64 `json:"index,omitempty"`

	Vote       bool `json:"vote,omitempty"`        // a vote may be missing
	HasData    bool `json:"has_data,omitempty"`    // some entry may have had data
	WasDurable bool `json:"was_durable,omitempty"` // the tail is known to be lost, not torn
	MayHaveLed bool `json:"may_have_led,omitempty"`
	Expired    bool `json:"expired,omitempty"` // the wait for other members is over

	Files []volume.FileID `json:"files,omitempty"` // some of the files that the entries wrote to
}

// logEnd is the term and index of a log's last entry.
type logEnd struct{ term, index uint64 }

// isBehind is the comparison of Raft's election restriction (Raft thesis §3.6.1).
func (e logEnd) isBehind(other logEnd) bool {
	return cmp.Or(cmp.Compare(e.term, other.term), cmp.Compare(e.index, other.index)) < 0
}

// tailRecovery is the state of a member with a LostTail. Raft loop owner only.
type tailRecovery struct {
	LostTail
	onExpired func()
	onEnded   func(writesLost bool)

	ends     map[uint64]logEnd // by member: where its log ends at most
	alsoLost []uint64          // the members that have lost a durable tail too
	// witnessEnd is the witness's position, if witnessClosed is set.
	witnessEnd    logEnd
	witnessClosed bool

	skippedTerm   uint64        // the term in which this member may have voted already
	withheld      bool          // it has refused to support a candidate
	helped        bool          // it has supported one
	waited        time.Duration // without a leader, while a majority was connected
	heartbeatTerm uint64        // the term of the last heartbeat that Raft has processed
}

// newTailRecovery returns nil if the member has no lost tail. applied is the index of its checkpoint.
func newTailRecovery(c Config, applied uint64) *tailRecovery {
	if c.LostTail == nil {
		return nil
	}
	r := &tailRecovery{LostTail: *c.LostTail, onExpired: c.LostTailExpired, onEnded: c.LostTailEnded, ends: map[uint64]logEnd{}}
	r.HasData = r.HasData && (r.Unknown || applied < r.Index)
	return r
}

// ownLogEnd returns the end of the durable log.
func (g *Group) ownLogEnd() logEnd {
	last, _ := g.store.LastIndex()
	term, _ := g.store.Term(last) // if the log was reset in between, 0 is the safe answer
	return logEnd{term, last}
}

// withholdsVote reports whether m must be ignored, because it could help to elect a leader that
// lacks entries of the lost tail.
func (g *Group) withholdsVote(m *raftpb.Message) bool {
	r, kind := g.lostTail, m.GetType()
	if r == nil || m.GetFrom() == g.self || !IsVote(m) && kind != raftpb.MsgTimeoutNow {
		return false
	}
	candidate := g.ownLogEnd()
	if kind == raftpb.MsgPreVote || kind == raftpb.MsgVote {
		candidate = logEnd{m.GetLogTerm(), m.GetIndex()}
	}
	r.learnFrom(m, candidate, g.host.IsWitness(m.GetFrom()))
	if m.GetReject() {
		return false
	}
	if len(g.awaitedMembers(candidate)) > 0 {
		r.withheld = true
		return true
	}
	if kind != raftpb.MsgVote && kind != raftpb.MsgVoteResp {
		return false
	}
	// The first election after the start may be in the term of the lost vote. The candidate tries
	// again in the next term.
	if r.Vote && r.skippedTerm == 0 {
		r.skippedTerm = m.GetTerm()
	}
	skips := m.GetTerm() <= r.skippedTerm
	r.helped = r.helped || !skips
	return skips
}

// Pre-votes and their responses carry two facts (sparefields.go). A member with data says whether it
// has lost a durable tail. A witness gives its position, if that is closed. Releases up to 0.4.0 send
// neither.

// markLostTail adds the first of these facts to a pre-vote or its response.
func (r *tailRecovery) markLostTail(m *raftpb.Message) {
	if r != nil && r.WasDurable {
		putLostTail(m)
	}
}

// learnFrom records what a vote message shows of its sender's log. candidate is the log end of the
// member that asks for the vote.
func (r *tailRecovery) learnFrom(m *raftpb.Message, candidate logEnd, isWitness bool) {
	from, kind := m.GetFrom(), m.GetType()
	if kind != raftpb.MsgPreVote && kind != raftpb.MsgPreVoteResp {
		return
	}
	_, known := r.ends[from]
	switch {
	case isWitness:
		r.ends[from] = logEnd{}
		r.witnessEnd, r.witnessClosed = closedPositionIn(m)
	case kind == raftpb.MsgPreVote, !known && !m.GetReject():
		r.ends[from] = candidate
	}
	if lostTailIn(m) && !slices.Contains(r.alsoLost, from) {
		r.alsoLost = append(r.alsoLost, from)
	}
}

// awaitedMembers returns the voters that keep this member from supporting a candidate with the given
// log, because they may have discarded entries that the candidate lacks.
func (g *Group) awaitedMembers(candidate logEnd) (awaited []uint64) {
	r := g.lostTail
	if r.Expired || !r.Unknown && !candidate.isBehind(logEnd{r.Term, r.Index}) {
		return nil
	}
	for _, id := range g.Voters().All() {
		end, known := r.ends[id]
		// A witness has no entries. But only it knows whether this member has acknowledged writes alone.
		matters := !g.host.IsWitness(id) || r.MayHaveLed && g.net.Connected(id)
		if id != g.self && matters && (!known || candidate.isBehind(end)) {
			awaited = append(awaited, id)
		}
	}
	return awaited
}

// ElectionWait describes a member that withholds its vote because of a lost tail.
type ElectionWait struct {
	Members []uint64      // the members that it waits for
	Left    time.Duration // until it votes without them
}

// ElectionWait returns nil unless this member holds up an election. It never blocks.
func (g *Group) ElectionWait() *ElectionWait { return g.electionWait.Load() }

// tickLostTail ends the recovery once the member has caught up, and limits the wait until then.
func (g *Group) tickLostTail() {
	r, own := g.lostTail, g.ownLogEnd()
	var wait *ElectionWait
	defer func() { g.electionWait.Store(wait) }()
	// With an entry of the leader's term, the log has all entries that earlier terms have committed.
	if own.term == g.term && (g.Leads() || r.heartbeatTerm == g.term && !own.isBehind(logEnd{r.Term, r.Index})) {
		r.onEnded(g.mayHaveLostWrites())
		g.lostTail = nil
		return
	}
	awaited := g.awaitedMembers(own)
	connected := slices.DeleteFunc(g.Voters().All(), func(id uint64) bool { return id != g.self && !g.net.Connected(id) })
	if !r.withheld || len(awaited) == 0 || g.Leader() != 0 || !g.Voters().HasMajority(connected) {
		return
	}
	limit, reportAfter := cmp.Or(g.opt.LostTailWait, defaultLostTailWait), reportAfterElections*g.election
	before := r.waited
	if r.waited += g.opt.Heartbeat; r.waited >= limit {
		r.Expired = true
		r.onExpired()
		return
	}
	if r.waited < reportAfter {
		return
	}
	wait = &ElectionWait{Members: awaited, Left: limit - r.waited}
	if before < reportAfter {
		var names []string
		for _, id := range awaited {
			names = append(names, g.host.NameOf(id))
		}
		g.Log.Warn("the election waits for nodes that may have writes which this node's log has lost",
			"event", "election-waits", "peers", names, "limit", limit)
	}
}

// mayHaveLostWrites reports whether the current leader may lack acknowledged entries of the lost tail.
func (g *Group) mayHaveLostWrites() bool {
	r, voters := g.lostTail, g.Voters()
	if !r.HasData || !r.Unknown && g.hasEntry(logEnd{r.Term, r.Index}) || !voters.Contains(g.self) {
		return false
	}
	actedAlone := r.MayHaveLed && r.helped && !(r.witnessClosed && g.hasOrCompacted(r.witnessEnd))
	// The entries were acknowledged only if the members that may have stored them are a majority.
	stored := append([]uint64{g.self}, r.alsoLost...)
	for _, id := range voters.All() {
		end, known := r.ends[id]
		switch {
		case id == g.self:
		case g.host.IsWitness(id):
			if actedAlone {
				stored = append(stored, id)
			}
		case r.Expired && !(known && g.hasOrCompacted(end)):
			return true // the election did not wait for this member
		}
	}
	return voters.HasMajority(stored)
}

func (g *Group) hasEntry(e logEnd) bool {
	term, err := g.store.Term(e.index)
	return err == nil && term == e.term
}

func (g *Group) hasOrCompacted(e logEnd) bool {
	first, _ := g.store.FirstIndex()
	return e.index+1 < first || g.hasEntry(e)
}
