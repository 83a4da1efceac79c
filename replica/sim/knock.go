package sim

import (
	"maps"
	"slices"
	"time"

	"trinas/replica/transport"
)

// Like the real network a node dials those that it names again and again, and who does not name it says why.

const (
	knockEvery = 250 * time.Millisecond
	knockWait  = time.Second // until it gives up a node that does not answer
)

// knock dials until the node stops.
func (e *endpoint) knock() {
	began := time.Now()
	for {
		e.net.mu.Lock()
		named := slices.Sorted(maps.Keys(e.peers))
		e.net.mu.Unlock()
		for _, id := range named {
			if e.dial(id) || time.Since(began) >= knockWait {
				e.mu.Lock()
				e.tried[id] = true
				e.mu.Unlock()
			}
		}
		select {
		case <-time.After(knockEvery):
		case <-e.ctx.Done():
			return
		}
	}
}

// dial reports whether another node has answered, or its process is not there.
func (e *endpoint) dial(to uint64) bool {
	n := e.net
	n.mu.Lock()
	other := n.ends[to]
	cut := n.cut[[2]uint64{e.self, to}] || n.cut[[2]uint64{to, e.self}] || n.hung[to] || n.hung[e.self] || n.paused[to] != nil || n.paused[e.self] != nil
	friends := false
	if other != nil {
		_, friends = other.peers[e.self]
		friends = friends || other.peers == nil
	}
	strangers := other != nil && !(n.accepts(e, other) && n.accepts(other, e))
	n.mu.Unlock()
	if other == nil || friends || strangers {
		return !cut
	}
	keeper, ok := other.handler.(transport.RemovalHandler)
	if cut || !ok || n.isOlder(to) || n.isOlder(e.self) {
		return !cut
	}
	select {
	case <-time.After(n.slowDoor):
	case <-e.ctx.Done():
	}
	if words := keeper.Farewell(e.self); len(words) > 0 {
		e.handler.(transport.RemovalHandler).Dismissed(to, words)
	}
	return true
}

// Tried reports whether a node was dialled.
func (e *endpoint) Tried(to uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tried[to]
}
