// Package incarnation detects a data directory that was restored from a backup or from a disk snapshot.
//
// Such a directory lacks the state that the node has acknowledged since: its votes, and entries
// that were committed because this node had stored them. Seen alone, it looks like a directory that
// merely lags. So each start of a node is an incarnation with a random ID, which is appended to a
// list in the data directory. The other nodes record the newest incarnation that they have seen
// (handshake.go). If a peer has recorded an incarnation that is missing from the list,
// the directory was restored.
//
// A start counter would not be enough, because the first start after a restore reuses a number. The
// log's last index would not be enough either, because the restored log grows past it.
//
// A node must never vote or acknowledge before its peer has checked its incarnation. Floor 3.
package incarnation

import (
	"context"
	"sync"

	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/transport"
)

// Network is the part of the transport that a Tracker uses.
type Network interface {
	Connected(to uint64) bool
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
}

// Sender sends Raft messages to a node, and reports whether it has dropped any.
type Sender func(to uint64, ms []transport.Message) (dropped bool)

// Config holds what a Tracker needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Peers    *peers.Table
	Replicas *local.Table
	Net      Network
	// Next gets the messages that Send lets through.
	Next Sender
	// Fail stops the node, because a loss could not be recorded.
	Fail func(error)

	// Only a witness needs these: the groups that it votes in, and group.Witness.MayHear.
	WitnessGroups    func() []uint64
	WitnessMayRejoin func(group, term uint64, needed bool)
}

// Tracker knows the incarnations of this node and of its peers.
type Tracker struct {
	Config
	store       store
	handshake   *handshake
	stateLost   chan struct{} // wakes Run (capacity 1)
	tailChanged chan struct{} // wakes SaveTailOutcomes (capacity 1)

	mu sync.Mutex
	// rejoinedGroups lists the groups whose local member participates again after losing its state.
	// That has yet to be recorded in the store.
	rejoinedGroups []uint64
	tailOutcomes   map[uint64]tailOutcome // by group; not recorded in the store yet
}

// Open begins a new incarnation, which is durable when Open returns.
func Open(c Config) (*Tracker, error) {
	t := &Tracker{Config: c, handshake: newHandshake(c.Next), stateLost: make(chan struct{}, 1),
		tailChanged: make(chan struct{}, 1), tailOutcomes: map[uint64]tailOutcome{}}
	if err := t.store.open(c.Disk); err != nil {
		return nil, err
	}
	return t, nil
}

// Close cancels all handshakes, and waits for them to end.
func (t *Tracker) Close() { t.handshake.stop() }

// Send passes Raft messages to Config.Next, once the handshake with their recipient is complete.
func (t *Tracker) Send(to uint64, ms []transport.Message) (dropped bool) {
	return t.handshake.Send(to, ms)
}

// PeerUp starts the handshake with a newly connected peer. The groups then announce their leaders.
//
// A diskless node has no incarnation, so none of its Raft messages would pass. The peers keep the last
// one of its data directory on record, and check that directory against it when it returns.
func (t *Tracker) PeerUp(node uint64) {
	if t.Diskless {
		return
	}
	t.handshake.begin(node, func(ctx context.Context) bool {
		if !t.introduce(ctx, node) {
			return false
		}
		for _, g := range t.Replicas.List() {
			g.Announce(node)
		}
		return true
	})
}

// PeerDown cancels the handshake with a peer that has disconnected.
func (t *Tracker) PeerDown(node uint64) { t.handshake.end(node) }

// AnswerRecall handles call.Recall: it appends the incarnation on record for the caller.
func (t *Tracker) AnswerRecall(from uint64, reply []byte) []byte {
	return read(&t.store, func(l *incarnationFile) incarnation { return l.Met[from] }).append(reply)
}
