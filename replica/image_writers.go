package replica

import (
	"context"
	"slices"
	"sync"
	"time"
)

// When an image is activated, the primary decides which of its other writers keep it: the source of
// a live migration must, and a node whose guest has been restarted elsewhere must not. It decides
// by answers from the writer's agent. An open connection proves nothing, because the kernel keeps
// those of a frozen process, and neither does a primary's own recent start.
//
//	the writer                                                  it
//	has answered a call made within sessionTime                 keeps the image
//	has been silent for sessionTime, and does not answer now    is fenced
//	neither: the primary has just started, or lost it just now  is waited for, sessionTime at most
//
// A primary that has just started accepts another data node's word for the silence.

// pingAfter is the longest time between two calls to another node. An agent asks for reports more
// often, so it hardly ever pings.
const pingAfter = 5 * time.Second

// contacts records how the other nodes answer this one's calls. Times are of the node's clock.
type contacts struct {
	mu     sync.Mutex
	byNode map[uint64]contact
}

type contact struct {
	asked    time.Duration // when the newest call was made
	answered time.Duration // when the newest call that got an answer was made; 0: none did
	failed   time.Duration // when the first call since then failed; 0: none did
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

// callNoting is Network.Call that records whether the node's agent has answered. A refusal is an answer too.
func (n *Node) callNoting(ctx context.Context, node uint64, req []byte) ([]byte, error) {
	asked := n.opt.Clock()
	n.contacts.update(node, func(k *contact) { k.asked = asked })
	answer, err := n.net.Call(ctx, node, req)
	now := n.opt.Clock()
	n.contacts.update(node, func(k *contact) {
		if err == nil || isRemote(err) {
			k.answered, k.failed = max(k.answered, asked), 0
		} else if k.failed == 0 && k.answered < asked {
			k.failed = now
		}
	})
	return answer, err
}

// pingIdle calls the data nodes that nobody has called for a while. For maintain.
func (n *Node) pingIdle(ctx context.Context) {
	now := n.opt.Clock()
	for _, id := range n.sessions.members() {
		if n.isWitness(id) || now-n.contacts.get(id).asked < pingAfter || !n.net.Connected(id) {
			continue
		}
		n.running.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, gatherWait)
			defer cancel()
			_, _ = n.callNoting(ctx, id, []byte{callRecall}) // the cheapest call; only that it is answered counts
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

// longSilent lists those nodes, for this node's report.
func (n *Node) longSilent() []uint64 {
	return slices.DeleteFunc(n.sessions.members(), func(id uint64) bool { return !n.isLongSilent(id) })
}

// inTouch gives the nodes that keep an image when another one activates it. Of the image's present
// writers awaitContact has to be asked first.
func (n *Node) inTouch() []uint16 {
	live := append(ids16(slices.DeleteFunc(n.sessions.members(), n.isLongSilent)), uint16(n.id))
	slices.Sort(live)
	return live
}

// awaitContact returns when each of the writers has either answered lately or is long silent.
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
			if err := n.pause(ctx, nil, try); err != nil {
				return err
			}
		}
	}
	return nil
}

// adoptSilence has a node count as long silent if it has never answered this one, which has tried
// to reach it, and another data node reports it so.
func (n *Node) adoptSilence(node uint64, reports map[uint64]report) {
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
