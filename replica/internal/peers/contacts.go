package peers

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
//   - A writer that has answered a call made within SessionTime keeps the image.
//   - A writer that has been silent for SessionTime, and does not answer now, is fenced.
//   - Otherwise the primary has just started, or has only just lost contact with the writer. It
//     then waits for the writer, for SessionTime at most.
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
func (t *Table) callNoting(ctx context.Context, node uint64, req []byte) ([]byte, error) {
	asked := t.Clock()
	t.contacts.update(node, func(k *contact) { k.asked = asked })
	answer, err := t.Net.Call(ctx, node, req)
	now := t.Clock()
	t.contacts.update(node, func(k *contact) {
		if err == nil || call.IsRemote(err) {
			k.answered, k.failed = max(k.answered, asked), 0
		} else if k.failed == 0 && k.answered < asked {
			k.failed = now
		}
	})
	return answer, err
}

// PingIdle calls the connected data nodes that have not been called for pingAfter. It runs as part
// of maintain.
func (t *Table) PingIdle(ctx context.Context) {
	now := t.Clock()
	for _, id := range t.sessions.members() {
		if t.IsWitness(id) || now-t.contacts.get(id).asked < pingAfter || !t.Net.Connected(id) {
			continue
		}
		t.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, PatientWait)
			defer cancel()
			// This is the cheapest call. Only the fact that it is answered matters.
			_, _ = t.callNoting(ctx, id, []byte{call.Recall})
		})
	}
}

// answersLately reports whether a node has answered a call made within SessionTime.
func (t *Table) answersLately(node uint64) bool {
	k := t.contacts.get(node)
	return k.answered != 0 && t.Clock()-k.answered < SessionTime
}

// IsLongSilent reports whether a node has been disconnected, or has not answered, for SessionTime.
func (t *Table) IsLongSilent(node uint64) bool {
	k, now := t.contacts.get(node), t.Clock()
	return !t.answersLately(node) && (t.Absence(node) >= SessionTime || k.failed != 0 && now-k.failed >= SessionTime)
}

// LongSilent lists the nodes for which IsLongSilent is true, for this node's report.
func (t *Table) LongSilent() []uint64 {
	return slices.DeleteFunc(t.sessions.members(), func(id uint64) bool { return !t.IsLongSilent(id) })
}

// LiveNodes returns the nodes that may remain writers of an image when another node activates it. The
// caller must first call AwaitContact for the image's current writers.
func (t *Table) LiveNodes() []uint16 {
	live := []uint16{uint16(t.Self)}
	for _, id := range slices.DeleteFunc(t.sessions.members(), t.IsLongSilent) {
		live = append(live, uint16(id))
	}
	slices.Sort(live)
	return live
}

// AwaitContact waits until each writer has either answered recently (answersLately) or has been
// silent for SessionTime (IsLongSilent).
func (t *Table) AwaitContact(ctx context.Context, writers []uint16) error {
	doubtful := slices.DeleteFunc(t.sessions.members(), func(id uint64) bool {
		return !slices.Contains(writers, uint16(id)) || t.answersLately(id)
	})
	for try := 0; len(doubtful) > 0; try++ {
		reports := t.Gather(ctx)
		if err := ctx.Err(); err != nil {
			return err
		}
		doubtful = slices.DeleteFunc(doubtful, func(id uint64) bool {
			t.adoptSilence(id, reports)
			return t.answersLately(id) || t.IsLongSilent(id) || !slices.Contains(t.sessions.members(), id)
		})
		if len(doubtful) > 0 {
			if err := t.Pause(ctx, try); err != nil {
				return err
			}
		}
	}
	return nil
}

// adoptSilence marks a node as long silent if another data node reports it as such. This applies
// only if this node has tried to reach it and has never had an answer.
func (t *Table) adoptSilence(node uint64, reports map[uint64]status.Report) {
	for from, r := range reports {
		if t.IsWitness(from) || !slices.Contains(r.Silent, node) || !t.Net.Tried(node) {
			continue
		}
		since := t.Clock() - SessionTime
		t.contacts.update(node, func(k *contact) {
			if k.answered == 0 {
				k.failed = since
			}
		})
	}
}

// MayHaveStopped reports whether another node is no member, or has been silent for SessionTime.
func (t *Table) MayHaveStopped(node uint64) bool {
	return node != t.Self && (!slices.Contains(t.sessions.members(), node) || t.IsLongSilent(node))
}
