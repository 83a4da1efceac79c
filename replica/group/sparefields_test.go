package group

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/internal/backlog"
)

// Goal: each value travels in the field in which released versions expect it, and is not found in a
// message of a version that does not send it.
func TestSpareFields(t *testing.T) {
	type message = raftpb.Message
	n := proto.Uint64
	open := WitnessPosition{Term: 5, Number: 2, Index: 9, Primary: 3, Open: true}
	closed := WitnessPosition{Term: 5, Number: 2, Index: 9, Primary: 3}
	for _, c := range []struct {
		what  string
		put   func(*message)
		wire  *message
		found func(*message) bool
	}{
		{"checksum", func(m *message) { putPrevChecksum(m, 0x0102, 0x0304) },
			&message{Context: []byte{2, 1, 0, 0, 0, 0, 0, 0, 4, 3, 0, 0}},
			func(m *message) bool {
				index, crc, ok := prevChecksumIn(m)
				return ok && index == 0x0102 && crc == 0x0304
			}},
		{"stalled commits", putCommitsStalled, &message{RejectHint: n(1)}, commitsStalledIn},
		{"open position", func(m *message) { putWitnessPosition(m, open) }, &message{LogTerm: n(2), Index: n(9), Vote: n(3)},
			func(m *message) bool { return witnessPositionIn(m) == open }},
		{"closed position", func(m *message) { putWitnessPosition(m, closed) }, &message{LogTerm: n(2), Index: n(9)},
			func(m *message) bool { return witnessPositionIn(m) == closed }},
		{"link cost of 0", func(m *message) { putLinkCost(m, 0) }, &message{RejectHint: n(1)},
			func(m *message) bool { cost, ok := linkCostIn(m); return ok && cost == 0 }},
		{"backlog", func(m *message) { putBacklog(m, backlog.Report{Backlog: 7, PerSeek: 2}) }, &message{LogTerm: n(7), Index: n(2)},
			func(m *message) bool { return backlogIn(m) == backlog.Report{Backlog: 7, PerSeek: 2} }},
		{"reached nodes", func(m *message) { putReachedNodes(m, NodeSet(0).With(1).With(3)) }, &message{RejectHint: n(0b1010)},
			func(m *message) bool { return reachedNodesIn(m) == 0b1010 }},
		{"durable position", func(m *message) { putDurablePosition(m, 2) }, &message{LogTerm: n(2)},
			func(m *message) bool { return durablePositionIn(m) == 2 }},
		{"lost tail", putLostTail, &message{RejectHint: n(1)}, lostTailIn},
		{"closed position in a pre-vote response", func(m *message) { putClosedPosition(m, closed) }, &message{LogTerm: n(5), Index: n(9)},
			func(m *message) bool { end, ok := closedPositionIn(m); return ok && end == logEnd{5, 9} }},
		{"open position in a pre-vote response", func(m *message) { putClosedPosition(m, open) }, &message{}, nil},
	} {
		m := &message{}
		if c.put(m); !proto.Equal(m, c.wire) {
			t.Errorf("%s is sent as {%v}, want {%v}", c.what, m, c.wire)
		}
		if c.found == nil {
			continue
		}
		if c.wire.Term, c.wire.From = n(5), n(3); !c.found(c.wire) {
			t.Errorf("%s is not found in {%v}", c.what, c.wire)
		}
		if c.found(&message{Term: n(5), From: n(3)}) {
			t.Errorf("%s is found in a message without it", c.what)
		}
	}
}
