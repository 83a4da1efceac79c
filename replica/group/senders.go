package group

import (
	"sync"
	"time"

	"trinas/replica/group/internal/admit"
)

// This file finds the node that uses a volume most, for the ranking. If another node is the leader, each operation
// takes a network round trip. At depth 16, that costs a third of the speed of small writes.
//
// Large writes attract no leader, because they are faster on a follower (references.go). Neither do
// the reads that a follower serves from its own disk.

const (
	followWindow  = 10 * time.Second
	followWindows = 3   // consecutive windows in which one node must send the most
	followLeast   = 200 // minimum small operations per window, so an idle volume keeps its leader
)

// senders counts, by node, the operations that other nodes have sent to the leader. The leader's own
// operations are not counted here, so they incur no overhead.
type senders struct {
	mu     sync.Mutex
	counts map[uint64]sent // by node, in the current window
	// even is the number of consecutive windows in which the volume was used, and no node sent most
	// of the operations.
	even int

	// Only the owner of the Raft loop may access these fields.
	since time.Duration // when the window began, by the group's clock
	most  uint64        // the node that sent the most in the last windows; 0 if none
	times int           // the number of consecutive windows in which it did
	done  uint64        // operations executed before the current window
}

type sent struct{ all, small uint64 }

// note counts an operation of that size.
func (c *senders) note(node uint64, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[uint64]sent{}
	}
	n := c.counts[node]
	if n.all++; bytes < admit.LargeBytes {
		n.small++
	}
	c.counts[node] = n
}

// end starts a new window. It returns the other node that sent at least three quarters of the
// operations in the finished window, with followLeast small ones, or 0 if there is none. done is the
// number of operations that the group has executed so far.
func (c *senders) end(done uint64) (most uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := done - c.done
	c.done = done
	others, dominated := uint64(0), false
	for node, n := range c.counts {
		if others += n.all; n.all >= all*3/4 {
			if dominated = true; n.small >= followLeast {
				most = node
			}
		}
	}
	if c.even++; all < followLeast || dominated || others <= all/4 {
		c.even = 0
	}
	clear(c.counts)
	return most
}

// tick ends the window if that is due, and reports whether it has. done is Group.operations.
func (c *senders) tick(now time.Duration, done func() uint64) bool {
	if now-c.since < followWindow {
		return false
	}
	if most := c.end(done()); most != c.most {
		c.most, c.times = most, 0
	}
	c.since, c.times = now, c.times+1
	return true
}

// mainUser returns the other node that has sent most of the operations for followWindows, or 0.
func (c *senders) mainUser() uint64 {
	if c.times < followWindows {
		return 0
	}
	return c.most
}

// isEven reports whether several nodes have used the volume alike for followWindows.
func (c *senders) isEven() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.even >= followWindows
}

// operations returns the number of operations that this member has executed as leader.
func (g *Group) operations() uint64 {
	commits := g.count.commits.Counts()
	return g.count.reads.Load() + commits.Total()
}

// lead restarts the counting at the beginning of a leadership.
func (c *senders) lead(now time.Duration, done uint64) {
	c.end(done)
	c.since, c.most, c.times = now, 0, 0
	c.mu.Lock()
	defer c.mu.Unlock()
	c.even = 0
}
