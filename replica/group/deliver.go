package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/transport"
)

// This file holds the node's inputs to a group: messages, ticks and the loss of peers.

// Deliver passes messages from another member to the group. at is their arrival time by the group's
// clock. It may be 0 unless IsTimed is true for one of the messages.
func (g *Group) Deliver(from uint64, ms []transport.Message, at time.Duration) {
	events := make([]event, 0, len(ms))
	for _, m := range ms {
		if m.Raft.GetFrom() == from && m.Raft.GetTo() == g.self {
			g.forwarder.resolveReferences(m.Raft)
			events = append(events, event{msg: m.Raft, at: at, round: m.Round, freeSpace: FreeSpace(m.Free), slow: m.Slow})
		}
	}
	switch {
	case len(events) == 0:
	case len(events) == 1 && bulk(events[0].msg):
		g.postInline(events...)
	default:
		g.post(events...)
	}
}

// IsTimed reports whether the message's arrival time matters.
func IsTimed(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp:
		return true
	}
	return false
}

// IsVote reports whether a message is a vote or pre-vote request, or a response to one.
func IsVote(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return true
	}
	return false
}

// bulk reports whether a message arrived on a transport lane whose goroutine may wait for the disk.
func bulk(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgAppResp
}

// Tick advances the group by one tick. The node calls it every Options.Heartbeat, with the tick's
// sequence number. now is the time by the group's clock.
func (g *Group) Tick(now time.Duration, number int) {
	g.post(event{tick: true, at: now, beat: number%RestBeat == 0})
}

// PeerLost tells the group that a member has become unreachable. gone means that the member's
// process has probably exited.
func (g *Group) PeerLost(node uint64, gone bool) {
	// A snapshot in flight may have been lost. Report it as failed, or Raft would keep waiting for
	// it.
	g.post(event{call: func() {
		g.raft.ReportSnapshot(node, raft.SnapshotFailure)
		l := &g.members.get(node).leadership
		l.forgetCopies()
		l.unanswered = unansweredAppend{}
		if g.Leads() {
			g.witnessTracker.findExcluded(g.opt.Clock())
			for _, id := range g.witnessTracker.witnesses {
				// The witness's response tells whether the node is down or only the link
				// (split.go).
				g.beat(id)
			}
		}
	}})
	if gone {
		g.leaderGone(node)
	}
}
