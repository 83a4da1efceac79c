package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/transport"
)

// What the node tells a group: messages, the time, and who is there.

// Deliver gives the group what another member has sent it; at is when that had come, by the group's clock, or 0, unless a
// message IsTimed.
func (g *Group) Deliver(from uint64, ms []transport.Message, at time.Duration) {
	events := make([]event, 0, len(ms))
	for _, m := range ms {
		if m.Raft.GetFrom() == from && m.Raft.GetTo() == g.self {
			events = append(events, event{msg: m.Raft, at: at, round: m.Round, room: FreeSpace(m.Free), slow: m.Slow})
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

// IsTimed reports whether it counts when a message came.
func IsTimed(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp:
		return true
	}
	return false
}

// IsVote reports whether a message asks for a vote, or gives one.
func IsVote(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return true
	}
	return false
}

// bulk reports whether a message came on a lane that may wait for the disk.
func bulk(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgApp || m.GetType() == raftpb.MsgAppResp
}

// Tick is one of the node's: each Options.Heartbeat, numbered. now is the group's clock.
func (g *Group) Tick(now time.Duration, number int) {
	g.post(event{tick: true, at: now, beat: number%RestBeat == 0})
}

// PeerLost is told that a member cannot be reached any more; gone: its process has probably ended.
func (g *Group) PeerLost(node uint64, gone bool) {
	// A snapshot that was on its way may be lost: Raft would wait for its end.
	g.post(event{call: func() {
		g.raft.ReportSnapshot(node, raft.SnapshotFailure)
		if g.Leads() {
			g.findExcluded(g.opt.Clock())
			for _, id := range g.witnessTracker.witnesses {
				g.beat(id) // its answer says whether the node is gone or only the link (split.go)
			}
		}
	}})
	if gone {
		g.leaderGone(node)
	}
}
