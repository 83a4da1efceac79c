package group

import (
	"context"
	"sync"
	"time"
)

// A volume's primary follows its clients. Where another node is the primary each operation takes the network there and back, and a
// read is copied and encrypted once more (test/bench/README.md has what that costs). A hand-over takes some
// milliseconds. So a primary hands over to a node that has sent most of the operations for a while; where several nodes use a volume
// alike it stays.

const (
	followWindow  = 10 * time.Second
	followWindows = 3   // in a row in which the same node has sent most
	followLeast   = 200 // operations in a window: an idle volume's primary stays where it is
	followWait    = 10 * time.Second

	fitBurden = 8 // most burden of a node that is Healthy (Node.burden)
)

// senders counts, by node, the operations that others have sent to a primary, and the reads that they have answered by its grants. Its own
// pay nothing for that.
type senders struct {
	mu     sync.Mutex
	counts map[uint64]uint64 // in this window

	// Baton holder only.
	since time.Duration // when the window began, by the group's clock
	most  uint64        // the node that has sent most in the last windows; 0: none
	times int           // in so many of them
	done  uint64        // operations carried out before this window
}

func (c *senders) note(node, operations uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[uint64]uint64{}
	}
	c.counts[node] += operations
}

// end begins another window and gives the other node that has sent three quarters of the last one's operations or more, 0 if none
// has; done is how many operations the group has carried out so far.
func (c *senders) end(done uint64) (most uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := done - c.done
	c.done = done
	for node, n := range c.counts {
		if all >= followLeast && n >= all*3/4 {
			most = node
		}
	}
	clear(c.counts)
	return most
}

// follow hands over to the node that uses the volume. Baton holder only, as primary.
func (g *Group) follow(now time.Duration) {
	c := &g.senders
	if now-c.since < followWindow {
		return
	}
	c.since = now
	if most := c.end(g.operations()); most != c.most {
		c.most, c.times = most, 0
	}
	if c.times++; c.most == 0 || c.times < followWindows {
		return
	}
	fit := func(node uint64) bool {
		return node == c.most && g.Fast(node) && !g.worseLinked(node) && g.host.Burden(node) <= fitBurden
	}
	if to := g.furthest(fit); to != 0 {
		g.stopped.Go(func() {
			ctx, cancel := context.WithTimeout(g.ctx, followWait)
			defer cancel()
			if err := g.HandOver(ctx, to); err != nil {
				g.Log.Debug("the node that most requests come from has not become the primary", "err", err) // the next window tries again
				return
			}
			g.Log.Info("handed over to the node that most requests come from", "event", "primary-follows", "peer", g.host.NameOf(to))
		})
	}
}

// operations is how many the group has carried out as primary, or let others carry out.
func (g *Group) operations() uint64 {
	commits := g.count.commits.Counts()
	return g.count.reads.Load() + g.count.told.Load() + commits.Total()
}

// lead begins the counting anew.
func (c *senders) lead(now time.Duration, done uint64) {
	c.end(done)
	c.since, c.most, c.times = now, 0, 0
}
