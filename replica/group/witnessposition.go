package group

import "go.etcd.io/raft/v3/raftpb"

// A witness votes but has no log. Voting only requires knowing where the log ends, so the leader
// sends the witness just that: a witness position, which identifiers call a mark. A position is
// either closed or open:
//   - Closed means "your log equals mine up to this entry". The entry is committed, so a follower
//     in service has it and can be elected.
//   - Open means "your log equals mine, however far mine grows in this term". Once this position is
//     on the witness's disk, the leader counts the witness as having every entry that is on the
//     leader's own disk, without asking it.
//
// While the data members form a majority, the position is closed and they alone acknowledge writes.
// The leader opens it when a data member is excluded and an entry is waiting (exclusion.go). When
// that member is back, the leader closes it at the last entry for which the witness was counted. So
// no write is ever sent to the witness, and only the first write after the loss of a member waits
// for it.
//
// No committed entry can be lost. A later leader is elected by a majority, which shares a voter
// with the majority that was counted for the entry. If that voter is a data member, or the position
// is closed, Raft's own argument applies (thesis §3.6.3). With an open position, the witness votes
// for only two kinds of candidate. One is the leader that opened the position, whose own disk has
// every entry that was counted. The other is a candidate with an entry of a later term, whose
// leader had all of those entries.
//
// Every heartbeat to a witness carries the position (sparefields.go). A lost position is therefore
// always replaced, even on a witness that was restored from a backup. The response carries the Number
// of this term's durable position.

// WitnessPosition is the point at which a witness considers its log to end. The zero value precedes
// every log.
type WitnessPosition struct {
	Term    uint64 `json:"term"`
	Number  uint64 `json:"number"`  // sequence number within the term, starting at 1
	Index   uint64 `json:"index"`   // index of an entry of that term
	Primary uint64 `json:"primary"` // the leader that created this position
	Open    bool   `json:"open,omitempty"`
}

// admits reports whether a node whose log ends at term and index has every entry for which the
// witness was counted.
func (k WitnessPosition) admits(node, term, index uint64) bool {
	if term != k.Term {
		return term > k.Term
	}
	return index >= k.Index && (!k.Open || node == k.Primary)
}

func (k WitnessPosition) newer(than WitnessPosition) bool {
	return k.Term > than.Term || k.Term == than.Term && k.Number > than.Number
}

// AdmittedBy reports whether a witness at position k would vote for this member.
func (g *Group) AdmittedBy(k WitnessPosition) bool {
	last, err := g.store.LastIndex()
	if err != nil {
		return false
	}
	term, err := g.store.Term(last)
	return err == nil && k.admits(g.self, term, last)
}

// FromWitness reports whether m is of a type that a witness may send. A witness sends only
// responses, and never acknowledges entries.
func FromWitness(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgHeartbeatResp, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return true
	}
	return false
}
