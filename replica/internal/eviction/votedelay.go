package eviction

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/transport"
)

// maxVoteDelay bounds how long votes are delayed. After that the node stops waiting for hosts that do
// not respond.
const maxVoteDelay = 5 * time.Second

// voteDelay delays vote messages after a start, until this node has tried once to reach every peer.
// One of the peers may notify it that it is no longer a member. Without this delay, two removed nodes
// could elect each other.
type voteDelay struct {
	next func(to uint64, ms []transport.Message) (dropped bool)

	over atomic.Bool // written with mu held

	mu sync.Mutex
	// delayed is bounded by the number of groups and nodes, because a message replaces an earlier one
	// with the same recipient, group and type.
	delayed []delayedVote
}

type delayedVote struct {
	to uint64
	m  transport.Message
}

// Send holds vote messages until end is called.
func (t *voteDelay) Send(to uint64, ms []transport.Message) (dropped bool) {
	if t.over.Load() {
		return t.next(to, ms)
	}
	t.mu.Lock()
	if !t.over.Load() {
		ms = slices.DeleteFunc(slices.Clone(ms), func(m transport.Message) bool {
			if !group.IsVote(m.Raft) {
				return false
			}
			t.delayed = slices.DeleteFunc(t.delayed, func(h delayedVote) bool {
				return h.to == to && h.m.Group == m.Group && h.m.Raft.GetType() == m.Raft.GetType()
			})
			t.delayed = append(t.delayed, delayedVote{to, m})
			return true
		})
	}
	t.mu.Unlock()
	if len(ms) == 0 {
		return false
	}
	return t.next(to, ms)
}

// end stops delaying votes and sends the delayed ones.
func (t *voteDelay) end() {
	t.mu.Lock()
	t.over.Store(true)
	delayed := t.delayed
	t.delayed = nil
	t.mu.Unlock()
	for _, h := range delayed {
		t.next(h.to, []transport.Message{h.m})
	}
}

// ReleaseVotes ends the delay once every peer has been dialed, successfully or not, or after
// maxVoteDelay. If this node was notified of its removal, the votes are never sent.
func (gd *Guard) ReleaseVotes() {
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for began := gd.Clock(); gd.Clock()-began < maxVoteDelay; {
		all := true
		for _, id := range gd.Peers.IDs() {
			all = all && gd.Net.Tried(id)
		}
		if all {
			break
		}
		select {
		case <-look.C:
		case <-gd.Closing():
			return
		}
	}
	if !gd.dismissed.Load() {
		gd.votes.end()
	}
}

// Send passes Raft messages to Config.Next. It holds votes back until ReleaseVotes has returned.
func (gd *Guard) Send(to uint64, ms []transport.Message) (dropped bool) { return gd.votes.Send(to, ms) }
