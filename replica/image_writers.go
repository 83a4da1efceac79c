package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"trinas/replica/internal/call"
	"trinas/replica/internal/status"
)

// When an image is activated, the primary decides which of its other writers keep it. The source of
// a live migration must keep it. A node whose guest has been restarted elsewhere must not. The
// primary decides by the replies from the writer's agent. An open connection proves nothing,
// because the kernel keeps the connections of a frozen process open. A recent start of the primary
// proves nothing either.
//
//   - A writer that has answered a call made within sessionTime keeps the image.
//   - A writer that has been silent for sessionTime, and does not answer now, is fenced.
//   - Otherwise the primary has just started, or has only just lost contact with the writer. It
//     then waits for the writer, for sessionTime at most.
//
// A primary that has just started accepts another data node's report that the writer is silent.

// pingAfter is the longest interval between two calls to another node. An agent requests reports
// more often than that, so it rarely needs to ping.
const pingAfter = 5 * time.Second

// contacts records how the other nodes answer this node's calls. Times are on the node's clock.
type contacts struct {
	mu     sync.Mutex
	byNode map[uint64]contact
}

type contact struct {
	asked    time.Duration // start of the newest call
	answered time.Duration // start of the newest call that was answered; 0: none
	failed   time.Duration // time of the first failure since then; 0: none
}

func (c *contacts) get(node uint64) contact {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byNode[node]
}

func (c *contacts) update(node uint64, change func(*contact)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byNode == nil {
		c.byNode = map[uint64]contact{}
	}
	k := c.byNode[node]
	change(&k)
	c.byNode[node] = k
}

// callNoting wraps Network.Call and records whether the node's agent has answered. A refusal counts
// as an answer.
func (n *Node) callNoting(ctx context.Context, node uint64, req []byte) ([]byte, error) {
	asked := n.opt.Clock()
	n.contacts.update(node, func(k *contact) { k.asked = asked })
	answer, err := n.net.Call(ctx, node, req)
	now := n.opt.Clock()
	n.contacts.update(node, func(k *contact) {
		if err == nil || call.IsRemote(err) {
			k.answered, k.failed = max(k.answered, asked), 0
		} else if k.failed == 0 && k.answered < asked {
			k.failed = now
		}
	})
	return answer, err
}

// pingIdle calls the connected data nodes that have not been called for pingAfter. It runs as part
// of maintain.
func (n *Node) pingIdle(ctx context.Context) {
	now := n.opt.Clock()
	for _, id := range n.sessions.members() {
		if n.isWitness(id) || now-n.contacts.get(id).asked < pingAfter || !n.net.Connected(id) {
			continue
		}
		n.env.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, gatherWait)
			defer cancel()
			// This is the cheapest call. Only the fact that it is answered matters.
			_, _ = n.callNoting(ctx, id, []byte{call.Recall})
		})
	}
}

// answersLately reports whether a node has answered a call made within sessionTime.
func (n *Node) answersLately(node uint64) bool {
	k := n.contacts.get(node)
	return k.answered != 0 && n.opt.Clock()-k.answered < sessionTime
}

// isLongSilent reports whether a node has been disconnected, or has not answered, for sessionTime.
func (n *Node) isLongSilent(node uint64) bool {
	k, now := n.contacts.get(node), n.opt.Clock()
	return !n.answersLately(node) && (n.sessions.age(node, now) >= sessionTime || k.failed != 0 && now-k.failed >= sessionTime)
}

// longSilent lists the nodes for which isLongSilent is true, for this node's report.
func (n *Node) longSilent() []uint64 {
	return slices.DeleteFunc(n.sessions.members(), func(id uint64) bool { return !n.isLongSilent(id) })
}

// liveNodes returns the nodes that may remain writers of an image when another node activates it. The
// caller must first call awaitContact for the image's current writers.
func (n *Node) liveNodes() []uint16 {
	live := []uint16{uint16(n.id)}
	for _, id := range slices.DeleteFunc(n.sessions.members(), n.isLongSilent) {
		live = append(live, uint16(id))
	}
	slices.Sort(live)
	return live
}

// awaitContact waits until each writer has either answered recently (answersLately) or has been
// silent for sessionTime (isLongSilent).
func (n *Node) awaitContact(ctx context.Context, writers []uint16) error {
	doubtful := slices.DeleteFunc(n.sessions.members(), func(id uint64) bool {
		return !slices.Contains(writers, uint16(id)) || n.answersLately(id)
	})
	for try := 0; len(doubtful) > 0; try++ {
		reports := n.gatherReports(ctx, leaderWait, leaderWait)
		if err := ctx.Err(); err != nil {
			return err
		}
		doubtful = slices.DeleteFunc(doubtful, func(id uint64) bool {
			n.adoptSilence(id, reports)
			return n.answersLately(id) || n.isLongSilent(id) || !slices.Contains(n.sessions.members(), id)
		})
		if len(doubtful) > 0 {
			if err := n.env.Pause(ctx, try); err != nil {
				return err
			}
		}
	}
	return nil
}

// adoptSilence marks a node as long silent if another data node reports it as such. This applies
// only if this node has tried to reach it and has never had an answer.
func (n *Node) adoptSilence(node uint64, reports map[uint64]status.Report) {
	for from, r := range reports {
		if n.isWitness(from) || !slices.Contains(r.Silent, node) || !n.net.Tried(node) {
			continue
		}
		since := n.opt.Clock() - sessionTime
		n.contacts.update(node, func(k *contact) {
			if k.answered == 0 {
				k.failed = since
			}
		})
	}
}
