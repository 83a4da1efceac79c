package group

import (
	"encoding/binary"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/backlog"
	"trinas/replica/internal/lead"
)

// This file reads and writes the values that travel in Raft's messages, in fields that Raft does not
// use in the given type of message. A release that does not know a value ignores the field and leaves
// it unset, so an unset field must always be safe.
//
//	message             sender       field       value                         explained in
//	append              leader       Context     an earlier entry's checksum   divergence.go
//	heartbeat           leader       RejectHint  1: commits are stalled        links.go
//	  to a data member  leader       Index       the least size for a copy     forward.go
//	                                 LogTerm     the third member
//	                                 Vote        1: push to it
//	  to a witness      leader       LogTerm     the position's Number         witnessposition.go
//	                                 Index       the position's Index
//	                                 Vote        the leader, if it is open
//	heartbeat response  data member  RejectHint  1 + its link cost             links.go
//	                                 LogTerm     its disk's backlog, in ns     pace.go
//	                                 Index       its time for a seek, in ns
//	                                 Vote        1: it lags in applying        lag.go
//	                                             2: its disk is stalled        owndisk.go
//	                                 Commit      1 + its port's bytes a second placement.go
//	                                             if set, it keeps copies       references.go
//	                                 Reject      it uses the ranking           placement.go
//	                                             and relays writes             relay.go
//	                    witness      RejectHint  the nodes that it reaches     split.go
//	                                 LogTerm     its durable position's Number witnessposition.go
//	timeout now         leader       RejectHint  the reason for the handover   placement.go
//	                                 Reject      it ends an admin's choice
//	granted vote        witness      RejectHint  the nodes that it reaches     split.go
//	pre-vote            data member  RejectHint  1: it has lost a durable tail losttail.go
//	pre-vote response   data member  RejectHint  the same
//	                    witness      LogTerm     its closed position's Term    losttail.go
//	                                 Index       its closed position's Index
//
// One field has several meanings, so the caller must check the message's type and sender first.

// putPrevChecksum adds the index and checksum of an entry to an append, in little-endian order:
//
//	0       8          12
//	| index | checksum |
func putPrevChecksum(m *raftpb.Message, index uint64, crc uint32) {
	m.Context = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(nil, index), crc)
}

func prevChecksumIn(m *raftpb.Message) (index uint64, crc uint32, ok bool) {
	b := m.GetContext()
	if len(b) != 8+4 {
		return 0, 0, false
	}
	return binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint32(b[8:]), true
}

func putCommitsStalled(m *raftpb.Message) { m.RejectHint = proto.Uint64(1) }

func commitsStalledIn(m *raftpb.Message) bool { return m.GetRejectHint() != 0 }

// putAdvice adds nothing for the zero advice, which is also that of a witness.
func putAdvice(m *raftpb.Message, a traffic.Advice) {
	if a.LeastBytes != 0 {
		m.Index, m.LogTerm = new(a.LeastBytes), new(a.Third)
	}
	if a.Push {
		m.Vote = proto.Uint64(1)
	}
}

func adviceIn(m *raftpb.Message) traffic.Advice {
	return traffic.Advice{LeastBytes: m.GetIndex(), Third: m.GetLogTerm(), Push: m.GetVote() == 1}
}

func putPortSpeed(m *raftpb.Message, bytesPerSecond int64) {
	m.Commit = new(1 + uint64(bytesPerSecond))
}

// portSpeedIn returns a speed of 0 if that is unknown. stated is false for a release up to 0.5.0.
func portSpeedIn(m *raftpb.Message) (bytesPerSecond int64, stated bool) {
	return int64(max(m.GetCommit(), 1) - 1), m.GetCommit() != 0
}

func putWitnessPosition(m *raftpb.Message, k WitnessPosition) {
	m.LogTerm, m.Index = new(k.Number), new(k.Index)
	if k.Open {
		m.Vote = new(k.Primary)
	}
}

// witnessPositionIn returns the zero position if the leader has none yet.
func witnessPositionIn(m *raftpb.Message) WitnessPosition {
	if m.GetLogTerm() == 0 {
		return WitnessPosition{}
	}
	return WitnessPosition{Term: m.GetTerm(), Number: m.GetLogTerm(), Index: m.GetIndex(),
		Primary: m.GetFrom(), Open: m.GetVote() != 0}
}

func putLinkCost(m *raftpb.Message, cost lead.LinkCost) {
	m.RejectHint = new(1 + uint64(cost))
}

func linkCostIn(m *raftpb.Message) (cost lead.LinkCost, ok bool) {
	if m.GetRejectHint() == 0 {
		return 0, false
	}
	return lead.LinkCost(m.GetRejectHint() - 1), true
}

func putRanks(m *raftpb.Message) { m.Reject = new(true) }

func releaseIn(m *raftpb.Message) lead.Release {
	if m.GetReject() {
		return lead.Ranks
	}
	if _, stated := portSpeedIn(m); stated {
		return lead.Release06
	}
	return lead.Release05
}

func putHandover(m *raftpb.Message, h lead.Handover) {
	m.RejectHint, m.Reject = new(uint64(h.Reason)), new(h.EndsChoice)
}

func handoverIn(m *raftpb.Message) lead.Handover {
	return lead.Handover{Reason: lead.ReasonOf(m.GetRejectHint()), From: m.GetFrom(), EndsChoice: m.GetReject()}
}

func putBacklog(m *raftpb.Message, r backlog.Report) {
	if r.PerSeek > 0 {
		m.LogTerm, m.Index = new(uint64(r.Backlog)), new(uint64(r.PerSeek))
	}
}

func backlogIn(m *raftpb.Message) backlog.Report {
	return backlog.Report{Backlog: time.Duration(m.GetLogTerm()), PerSeek: time.Duration(m.GetIndex())}
}

func putApplyLags(m *raftpb.Message) { m.Vote = proto.Uint64(1) }

func applyLagsIn(m *raftpb.Message) bool { return m.GetVote() != 0 }

func putDiskStalled(m *raftpb.Message) { m.Vote = proto.Uint64(2) }

func diskStalledIn(m *raftpb.Message) bool { return m.GetVote() == 2 }

func putReachedNodes(m *raftpb.Message, nodes NodeSet) { m.RejectHint = new(uint64(nodes)) }

func reachedNodesIn(m *raftpb.Message) NodeSet { return NodeSet(m.GetRejectHint()) }

func putDurablePosition(m *raftpb.Message, number uint64) { m.LogTerm = new(number) }

// durablePositionIn returns 0 if the witness has saved no position of this term.
func durablePositionIn(m *raftpb.Message) (number uint64) { return m.GetLogTerm() }

func putLostTail(m *raftpb.Message) { m.RejectHint = proto.Uint64(1) }

func lostTailIn(m *raftpb.Message) bool { return m.GetRejectHint() != 0 }

// putClosedPosition adds nothing if the position is open.
func putClosedPosition(m *raftpb.Message, k WitnessPosition) {
	if !k.Open {
		m.LogTerm, m.Index = new(k.Term), new(k.Index)
	}
}

func closedPositionIn(m *raftpb.Message) (end logEnd, ok bool) {
	return logEnd{m.GetLogTerm(), m.GetIndex()}, m.GetLogTerm() != 0
}
