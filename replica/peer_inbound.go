package replica

import (
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/transport"
)

// This file handles the transport's callbacks, except for calls (request_submit.go).

var _ transport.Handler = (*Node)(nil)

// Raft receives messages from another node (transport.Handler). It applies backpressure: entries
// are accepted only as fast as the log writes them. Otherwise the number of entries queued here
// would be bounded by the sender's memory instead of this node's.
func (n *Node) Raft(from uint64, ms []transport.Message) {
	switch {
	case n.diskless != nil:
		return
	case n.IsWitness():
		if !n.eviction.Evicted() {
			n.witness.Deliver(from, ms)
		}
		return
	case n.peers.IsWitness(from):
		ms = slices.DeleteFunc(ms, func(m transport.Message) bool { return !group.FromWitness(m.Raft) })
	}
	if slices.ContainsFunc(ms, func(m transport.Message) bool { return len(m.Raft.GetEntries()) > 0 }) {
		n.wal.AwaitQueue()
	}
	at := time.Duration(0) // the clock is read only if a message needs its arrival time
	for i := 0; i < len(ms); {
		id, first := ms[i].Group, i
		for ; i < len(ms) && ms[i].Group == id; i++ {
			if at == 0 && group.IsTimed(ms[i].Raft) {
				at = n.opt.Clock()
			}
		}
		if g := n.replicas.Get(id); g != nil {
			g.Deliver(from, ms[first:i], at)
		}
	}
}

// PeerUp is called when a node becomes reachable (transport.Handler).
func (n *Node) PeerUp(node uint64) {
	n.peers.NoteConnection(node)
	n.addresses.Announce(node)
	n.log.Info("connected", "event", "peer-up", "peer", n.cluster.NodeName(node))
	n.incarnations.PeerUp(node)
}

// PeerDown ends the handshake with a node that has become unreachable, and notifies every group
// (transport.Handler). refused means that the node's process is probably gone.
func (n *Node) PeerDown(node uint64, refused bool) { n.PeerLost(node, refused, nil) }

var _ transport.LossHandler = (*Node)(nil)

// PeerLost is PeerDown, with a cause for the journal (transport.LossHandler). cause may be nil.
func (n *Node) PeerLost(node uint64, refused bool, cause error) {
	n.incarnations.PeerDown(node)
	n.links.NoteActivity()
	log := n.log
	if refused {
		log = log.With("reason", "its port is closed, so its agent has probably stopped")
	} else if cause != nil {
		log = log.With("reason", cause)
	}
	log.Warn("connection lost", "event", "peer-down", "peer", n.cluster.NodeName(node), "refused", refused)
	for _, g := range n.replicas.List() {
		g.PeerLost(node, refused)
	}
	if refused && n.IsWitness() {
		n.witness.PeerGone(node)
	}
}
