package replica

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// ErrTwice means that another machine runs as this node and has been running for longer.
var ErrTwice = errors.New("another machine runs as this same node")

// twiceShown is how long the status reports a duplicate. The report expires by time because the
// rejected instance stops and is not heard from again.
const twiceShown = time.Hour

// duplicateNodes records the nodes that were seen running on two machines.
type duplicateNodes struct {
	mu sync.Mutex
	by map[uint64]Twice
}

func (t *duplicateNodes) note(node uint64, w Twice) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = map[uint64]Twice{}
	}
	t.by[node] = w
}

func (t *duplicateNodes) of(node uint64) *Twice {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w, ok := t.by[node]; ok && time.Since(w.Seen) < twiceShown {
		return &w
	}
	return nil
}

// Twice handles a node that runs on two machines (transport.Handler). The younger instance must
// stop, because neither instance knows which votes and entries the other has acknowledged.
func (n *Node) Twice(node uint64, older, younger string) {
	if node != n.id {
		n.duplicates.note(node, Twice{Older: older, Younger: younger, Seen: time.Now()})
		n.log.Error("a node runs on two machines: the one that was started last is refused", "event", "node-twice",
			"peer", n.cluster.NodeName(node), "address", older, "younger", younger)
		return
	}
	if n.Err() != nil {
		return
	}
	n.log.Error("this node stops: another machine runs as the same node", "event", "twice-stopped", "address", older)
	n.env.Halt(fmt.Errorf("%w, %s of cluster %s, and has for longer: at %s. This machine, or its data directory, is a copy of that one. "+
		"To make it a node of its own: systemctl stop trinas.socket trinas.service, trinas wipe, then trinas join. If this is the right one: stop the agent there, then systemctl restart trinas here",
		ErrTwice, n.identity.Name, n.identity.ClusterName, older))
}
