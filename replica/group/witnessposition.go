package group

import (
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A witness votes, and has no log. All that a vote needs of a log is where it ends, so that is what the primary tells it: a mark.
//
//	closed  "your log is mine up to this entry". The entry is committed, so a secondary in service has it, and can be elected.
//	open    "your log is mine, however far that gets in this term". Once that is on the witness's disk, the primary counts the
//	        witness for whatever its own disk has, without asking.
//
// While the members with data are a majority the mark is closed, and writes are acknowledged by them alone. It is opened when one is
// out and an entry waits (exclusion.go), and closed, at the last entry that was counted, when that one is back. So no write ever goes to the
// witness, and only the first one after a loss waits for it.
//
// Why nothing is lost: a later primary is elected by a majority, which shares a voter with the one that was counted for an entry. If that is
// a member with data, or the mark is closed, Raft's argument holds (thesis §3.6.3). With an open mark the witness votes for nobody but the
// one that has made it, whose own disk has all that was counted, and those who have an entry of a later term, whose primary had all.

// WitnessPosition is where a witness takes its log to end. The zero Mark is before every log.
type WitnessPosition struct {
	Term    uint64 `json:"term"`
	Number  uint64 `json:"number"`  // counts the marks of a term, from 1 on
	Index   uint64 `json:"index"`   // of an entry of that term
	Primary uint64 `json:"primary"` // who has made it
	Open    bool   `json:"open,omitempty"`
}

// admits reports whether a node whose log ends with that entry has all that the witness was counted for.
func (k WitnessPosition) admits(node, term, index uint64) bool {
	if term != k.Term {
		return term > k.Term
	}
	return index >= k.Index && (!k.Open || node == k.Primary)
}

func (k WitnessPosition) newer(than WitnessPosition) bool {
	return k.Term > than.Term || k.Term == than.Term && k.Number > than.Number
}

// A mark rides on each heartbeat, in fields that Raft does not use there. So none stays lost, not even by a witness that was restored.
//
//	heartbeat   LogTerm: its number; 0: none yet   Index: its entry   Vote: the primary, if it is open
//	answer      LogTerm: the number of this term's mark that is durable

func (k WitnessPosition) putInto(heartbeat *raftpb.Message) {
	heartbeat.LogTerm, heartbeat.Index = proto.Uint64(k.Number), proto.Uint64(k.Index)
	if k.Open {
		heartbeat.Vote = proto.Uint64(k.Primary)
	}
}

func markIn(heartbeat *raftpb.Message) WitnessPosition {
	if heartbeat.GetLogTerm() == 0 {
		return WitnessPosition{}
	}
	return WitnessPosition{Term: heartbeat.GetTerm(), Number: heartbeat.GetLogTerm(), Index: heartbeat.GetIndex(),
		Primary: heartbeat.GetFrom(), Open: heartbeat.GetVote() != 0}
}

// AdmittedBy reports whether a witness with that mark would vote for this member.
func (g *Group) AdmittedBy(k WitnessPosition) bool {
	last, err := g.store.LastIndex()
	if err != nil {
		return false
	}
	term, err := g.store.Term(last)
	return err == nil && k.admits(g.self, term, last)
}

// FromWitness reports whether a witness may send m: it only answers, and never for entries.
func FromWitness(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgHeartbeatResp, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return true
	}
	return false
}
