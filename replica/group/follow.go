package group

import (
	"context"
	"sync"
	"time"

	"trinas/replica/group/internal/admit"
)

// This file moves a volume's leadership to the node that uses the volume. If another node is the
// leader, each operation takes a network round trip. At depth 16, that costs a third of the speed of
// small writes. A leadership transfer takes a few milliseconds. So the leader transfers leadership to a
// node that has sent most of the operations for a while. If several nodes use the volume about
// equally, the leader stays, unless its node leads too many volumes
// (replica/internal/placement/spread.go).
//
// Large writes attract no leader, because they are faster on a follower (references.go). Neither do
// the reads that a follower serves from its own disk. The leader's port carries the writes of all
// nodes, so the leadership avoids a slow one. None of this applies to a leader that an admin has chosen.

const (
	followWindow  = 10 * time.Second
	followWindows = 3   // consecutive windows in which one node must send the most
	followLeast   = 200 // minimum small operations per window, so an idle volume keeps its leader
	followWait    = 10 * time.Second

	fitScore = 8 // the highest load score of a Healthy node (Node.loadScore)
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

// stay keeps the leadership from following the clients or the ports, for as long as it lasts. Faults
// still move it.
func (g *Group) stay() { g.chosen.Store(g.view.Load()) }

func (g *Group) isChosen() bool { return g.chosen.Load() == g.view.Load() }

// isMuchSlower reports whether one port has less than half the speed of another. 0 is unknown.
func isMuchSlower(bytesPerSecond, other int64) bool {
	return bytesPerSecond > 0 && 2*bytesPerSecond < other
}

// hasSlowerPort reports whether a member's port is much slower than this node's. Raft loop owner only.
func (g *Group) hasSlowerPort(node uint64) bool {
	return isMuchSlower(g.member(node).leadership.portBytesPerSecond, g.opt.PortBytesPerSecond)
}

// leaveSlowPort transfers leadership to a member with a much faster port, and reports whether it has. Beside
// a witness that would gain nothing, because both ports carry every write. Raft loop owner only.
func (g *Group) leaveSlowPort() bool {
	if len(g.witnessTracker.witnesses) > 0 {
		return false
	}
	to := g.yield(func(node uint64) bool {
		reported := &g.member(node).leadership // with a full disk, it would hand the leadership back
		return isMuchSlower(g.opt.PortBytesPerSecond, reported.portBytesPerSecond) && g.leadsWell(node) && g.space.isAmple(g.space.reported[node])
	})
	if to != 0 {
		g.Log.Info("handing over to a node with a faster network port", "event", "primary-faster-port", "peer", g.host.NameOf(to))
	}
	return to != 0
}

// moveLeaderToClient transfers leadership to the node that uses the volume most. Only the owner of the Raft
// loop may call it, and only on the leader.
func (g *Group) moveLeaderToClient(now time.Duration) {
	c := &g.senders
	if now-c.since < followWindow {
		return
	}
	c.since = now
	if most := c.end(g.operations()); most != c.most {
		c.most, c.times = most, 0
	}
	if c.times++; g.Volume == nil || g.isChosen() {
		return
	}
	if g.leaveSlowPort() || c.most == 0 || c.times < followWindows {
		return
	}
	fit := func(node uint64) bool {
		return node == c.most && g.leadsWell(node)
	}
	if to := g.chooseTransferTarget(fit); to != 0 {
		g.stopped.Go(func() {
			ctx, cancel := context.WithTimeout(g.ctx, followWait)
			defer cancel()
			if err := g.HandOver(ctx, to); err != nil {
				// The next window retries.
				g.Log.Debug("the node that most requests come from has not become the primary", "err", err)
				return
			}
			g.Log.Info("handed over to the node that most requests come from", "event", "primary-follows", "peer", g.host.NameOf(to))
		})
	}
}

// leadsWell reports whether nothing speaks against a member as the leader. Raft loop owner only.
func (g *Group) leadsWell(node uint64) bool {
	return g.Fast(node) && !g.member(node).leadership.applyLags && !g.worseLinked(node) && !g.hasSlowerPort(node) &&
		g.loadScore(node) <= fitScore
}

// IsUsedEvenly reports whether this member leads, and no single node has sent most of the operations
// for a while. The leader's place then matters little to the clients. It is false if an admin has chosen the leader.
func (g *Group) IsUsedEvenly() bool {
	g.senders.mu.Lock()
	defer g.senders.mu.Unlock()
	return g.Leads() && !g.isChosen() && g.senders.even >= followWindows
}

// Spread transfers leadership to a healthy member that fit accepts, if there is one.
func (g *Group) Spread(fit func(node uint64) bool) {
	g.post(event{call: func() {
		if to := g.yield(func(node uint64) bool { return fit(node) && g.leadsWell(node) }); to != 0 {
			g.Log.Info("handing over to a node with fewer busy volumes", "event", "primary-spread", "peer", g.host.NameOf(to))
		}
	}})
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
