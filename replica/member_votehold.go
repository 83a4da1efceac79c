package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group"

	"trinas/replica/transport"
)

// A node that has just started votes for nobody, and asks nobody for a vote, before it has tried to reach each other node once: one of
// them may tell it that it is no member any more (member_evicted.go). Two such nodes would elect each other otherwise.

// meetingMost bounds that: a host that does not answer is given up by then.
const meetingMost = 5 * time.Second

// startupVoteHold holds votes back.
type startupVoteHold struct {
	Network

	over atomic.Bool // changes with mu held

	mu   sync.Mutex
	held []heldVote // bounded by the number of groups and nodes: a later one takes the place of an earlier one
}

type heldVote struct {
	to uint64
	m  transport.Message
}

// Send is Network's.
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

// end lets votes go.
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

// awaitMeeting ends the meeting when each other node was reached, or was not to be.
func (n *Node) awaitMeeting(t *startupVoteHold) {
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for began := n.opt.Clock(); n.opt.Clock()-began < meetingMost; {
		all := true
		for id := range n.peers() {
			all = all && t.Tried(id)
		}
		if all {
			break
		}
		select {
		case <-look.C:
		case <-n.closing:
			return
		}
	}
	if !n.dismissed.Load() {
		t.end()
	}
}
