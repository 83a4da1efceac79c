package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/backlog"
	"trinas/replica/internal/lead"
)

// member is this node's record of one member of the group. The zero value means that nothing is
// known about it. Raft loop owner only. Times are on the group's clock.
type member struct {
	// heardAt is when the member last sent or answered a heartbeat or a vote request, or became the
	// leader. It is 0 unless everHeard is set.
	heardAt   time.Duration
	everHeard bool

	loss peerLoss // the state that it has lost (loststate.go)

	leadership memberLeadership
}

// memberLeadership is the part of a member's record that lasts for one leadership of this node. It
// is reset when this node becomes the leader.
type memberLeadership struct {
	answered  bool // the member has acknowledged an append
	resyncing bool // it would ignore entries, because it is finishing an interrupted resync

	// From its last heartbeat response.
	backlog     backlog.Report // pace.go
	applyLags   bool           // lag.go
	diskStalled bool           // owndisk.go
	release     lead.Release
	keepsCopies bool // it understands references (references.go)
	// portBytesPerSecond is the speed of its network port, or 0 if that is unknown.
	portBytesPerSecond int64

	references referenceQueue
	unanswered unansweredAppend // probe.go

	// slowLog is set if it has reported a slow log. Its log is known to be fast only if logReported
	// is set too.
	slowLog     bool
	logReported bool

	// snapshotSince is when the leader began to wait for its response to a snapshot. It is valid only
	// if snapshotPending is set.
	snapshotSince   time.Duration
	snapshotPending bool
}

// memberTable has the records by node.
type memberTable map[uint64]*member

// get returns the record of a node, and creates it at the first use. A record outlasts the node's
// membership, so the table does not say who belongs to the group. Raft loop owner only.
func (t memberTable) get(id uint64) *member {
	m := t[id]
	if m == nil {
		m = &member{}
		t[id] = m
	}
	return m
}

func (m *member) noteHeard(at time.Duration) { m.heardAt, m.everHeard = at, true }

// heardWithin reports whether the member was heard from less than limit ago.
func (m *member) heardWithin(limit, now time.Duration) bool {
	return m.everHeard && now-m.heardAt < limit
}

// isAlive reports whether a member is connected and was heard from within an election timeout.
func (t memberTable) isAlive(id uint64, net Network, election, now time.Duration) bool {
	return t.get(id).heardWithin(election, now) && net.Connected(id)
}

// progressOf returns the replication progress of all members. It is valid only on the leader.
func progressOf(node *raft.RawNode) map[uint64]tracker.Progress {
	all := map[uint64]tracker.Progress{}
	node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) { all[id] = pr })
	return all
}

func (g *Group) alive(id uint64, now time.Duration) bool {
	return g.members.isAlive(id, g.net, g.election, now)
}
