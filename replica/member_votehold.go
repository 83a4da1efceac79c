package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group"

	"trinas/replica/transport"
)

// A node that has just started neither grants nor requests votes until it has tried once to reach
// every peer. One of the peers may notify it that it is no longer a member (member_evicted.go).
// Without this delay, two removed nodes could elect each other.

// maxVoteHold bounds how long votes are held. After that the node stops waiting for hosts that do
// not respond.
const maxVoteHold = 5 * time.Second

// startupVoteHold wraps a Network and holds back vote messages after a start.
type startupVoteHold struct {
	Network

	over atomic.Bool // written with mu held

	mu sync.Mutex
	// held is bounded by the number of groups and nodes, because a message replaces an earlier one
	// with the same recipient, group and type.
	held []heldVote
}

type heldVote struct {
	to uint64
	m  transport.Message
}

// Send implements Network. It holds vote messages until end is called.
func (t *startupVoteHold) Send(to uint64, ms []transport.Message) (dropped bool) {
	if t.over.Load() {
		return t.Network.Send(to, ms)
	}
	t.mu.Lock()
	if !t.over.Load() {
		ms = slices.DeleteFunc(slices.Clone(ms), func(m transport.Message) bool {
			if !group.IsVote(m.Raft) {
				return false
			}
			t.held = slices.DeleteFunc(t.held, func(h heldVote) bool {
				return h.to == to && h.m.Group == m.Group && h.m.Raft.GetType() == m.Raft.GetType()
			})
			t.held = append(t.held, heldVote{to, m})
			return true
		})
	}
	t.mu.Unlock()
	if len(ms) == 0 {
		return false
	}
	return t.Network.Send(to, ms)
}

// end stops holding votes and sends the held ones.
func (t *startupVoteHold) end() {
	t.mu.Lock()
	t.over.Store(true)
	held := t.held
	t.held = nil
	t.mu.Unlock()
	for _, h := range held {
		t.Network.Send(h.to, []transport.Message{h.m})
	}
}

// releaseVotesAfterDial ends the hold once every peer has been dialed, successfully or not, or after
// maxVoteHold. If this node was notified of its removal, the votes are never sent.
func (n *Node) releaseVotesAfterDial(t *startupVoteHold) {
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for began := n.opt.Clock(); n.opt.Clock()-began < maxVoteHold; {
		all := true
		for _, id := range n.peers.IDs() {
			all = all && t.Tried(id)
		}
		if all {
			break
		}
		select {
		case <-look.C:
		case <-n.env.Closing():
			return
		}
	}
	if !n.dismissed.Load() {
		t.end()
	}
}
