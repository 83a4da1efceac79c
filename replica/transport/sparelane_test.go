package transport

import (
	"errors"
	"slices"
	"testing"
	"time"
)

// blockGroup7 has node 2 stop reading at group 7's first message, and fills the bulk lane behind it.
func blockGroup7(t *testing.T, one, two *node) (release func()) {
	released := make(chan struct{})
	two.seen.set(func(r *recorder) {
		r.onRaft = func(ms []Message) {
			if ms[0].Group == 7 {
				<-released
			}
		}
	})
	for range 24 { // more than the sockets hold
		if one.Send(2, []Message{appMessage(1, make([]byte, 1<<20))}) {
			t.Fatal("dropped")
		}
	}
	return func() { close(released) }
}

func sendAs(one *node, group, index uint64) {
	m := appMessage(index, nil)
	m.Group = group
	one.Send(2, []Message{m})
}

func arrived(two *node, group, index uint64) func() bool {
	return func() bool {
		return slices.ContainsFunc(two.seen.raft, func(m Message) bool { return m.Group == group && m.Raft.Entries[0].GetIndex() == index })
	}
}

// Goal: a group that waits behind another gets a connection of its own. When that is lost, the group
// uses the bulk lane again, and the node does not count as lost.
func TestSpareLane(t *testing.T) {
	one, two := startPair(t)
	release := blockGroup7(t, one, two)
	sendAs(one, 8, 1)
	spare := one.peer(2).spares.lanes[0].queue
	poll(t, "the spare lane", spare.isOpen)
	sendAs(one, 8, 2)
	two.seen.await(t, "group 8 ahead of group 7", arrived(two, 8, 2))
	release()

	spare.mu.Lock()
	spare.c.fail(errors.New("cut"))
	spare.mu.Unlock()
	poll(t, "its end", func() bool { return !spare.isOpen() })
	sendAs(one, 8, 3)
	two.seen.await(t, "group 8 on the bulk lane", arrived(two, 8, 3))
	if events := one.events(); len(events) != 1 {
		t.Errorf("events: %v", events)
	}
	poll(t, "an empty budget", func() bool { return spare.budget.bytes.Load() == 0 })
}

// Goal: a spare lane ends with the bulk lane's connection, whose checks it relies on.
func TestSpareLane_EndsWithBulkLane(t *testing.T) {
	one, two := startPair(t)
	release := blockGroup7(t, one, two)
	sendAs(one, 8, 1)
	spare := one.peer(2).spares.lanes[0].queue
	poll(t, "the spare lane", spare.isOpen)
	release()
	one.peer(2).links[bulkLane-1].conn.Load().fail(errors.New("cut"))
	poll(t, "its end", func() bool { return !spare.isOpen() })
}

// Goal: an older node, which would refuse a spare lane and log that, is not asked for one. Nor does a
// single group get one.
func TestSpareLane_NotDialled(t *testing.T) {
	one, two := startPair(t)
	p := one.peer(2)
	p.links[bulkLane-1].conn.Load().version = 1
	release := blockGroup7(t, one, two)
	if p.spares.assigned.Load() != 0 {
		t.Error("a single group was moved")
	}
	sendAs(one, 8, 1)
	release()
	two.seen.await(t, "group 8 on the bulk lane", arrived(two, 8, 1))
	two.mu.RLock()
	defer two.mu.RUnlock()
	if n := len(two.incoming); n != lanes {
		t.Errorf("%d connections, want %d", n, lanes)
	}
}

// poll waits for a condition that causes no handler event.
func poll(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > 10*time.Second {
			t.Fatalf("gave up waiting for %s", what)
		}
	}
}
