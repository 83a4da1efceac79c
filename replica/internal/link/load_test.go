package link

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// path is the way to one peer.
type path struct {
	port  string
	queue time.Duration // on the way; a large probe meets it six times
}

// routedNetwork has one link to each of the nodes 1 and 2. Only the port "busy" carries traffic.
type routedNetwork struct {
	clock func() time.Duration
	mu    sync.Mutex
	paths map[string]path // by address
	told  map[uint64]time.Duration
}

func (n *routedNetwork) pathTo(addr string) path {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.paths[addr]
}

func (n *routedNetwork) Probe(ctx context.Context, _ uint64, _ int, addr string, padBytes int) error {
	queue := n.pathTo(addr).queue
	return takes(queue, 6*queue)(ctx, padBytes)
}

func (n *routedNetwork) PortTo(addr string) (name string, sent, received uint64, err error) {
	if name = n.pathTo(addr).port; name == "busy" {
		sent = uint64(n.clock().Seconds() * 12e6)
	}
	return name, sent, 0, nil
}

func (n *routedNetwork) SetQueueDelayFor(node uint64, _ int, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.told[node] = delay
}

func (n *routedNetwork) UnpaddedProbes() uint64 { return uint64(n.clock()) } // the peers are active

func (*routedNetwork) Use(uint64, string)                     {}
func (*routedNetwork) QueueDelayOf(uint64, int) time.Duration { return 0 }

// Goal: a busy port excuses the links through it and no others, also after the routes have changed.
func TestMonitor_Ports(t *testing.T) {
	const queue = 100 * time.Millisecond
	type outcome struct {
		state State
		told  time.Duration
	}
	synctest.Test(t, func(t *testing.T) {
		began := time.Now().Add(-time.Hour)
		n := &routedNetwork{clock: func() time.Duration { return time.Since(began) }, told: map[uint64]time.Duration{}}
		m := NewMonitor(Config{Net: n, Clock: n.clock, Interval: 400 * time.Millisecond, Timeout: 1500 * time.Millisecond,
			Changed: func(uint64, Status, Status) {}})
		defer m.Close()
		m.SetPeers(map[uint64]Peer{1: {Addresses: []string{"a"}}, 2: {Addresses: []string{"b"}}})
		for _, c := range []struct {
			name string
			a, b path
			want [2]outcome
		}{
			{"a mesh with a saturated cable", path{"busy", queue}, path{"idle", 0}, [2]outcome{{Good, queue}, {Good, 0}}},
			{"the other cable is slow", path{"busy", queue}, path{"idle", queue}, [2]outcome{{Good, queue}, {Slow, 0}}},
			{"both routes share the cable", path{"busy", queue}, path{"busy", queue}, [2]outcome{{Good, queue}, {Good, queue}}},
			{"a slow peer behind a switch", path{"busy", queue}, path{"busy", 0}, [2]outcome{{Slow, 0}, {Good, 0}}},
		} {
			n.mu.Lock()
			n.paths = map[string]path{"a": c.a, "b": c.b}
			n.mu.Unlock()
			time.Sleep(time.Minute)
			n.mu.Lock()
			got := [2]outcome{{m.InUse(1).State, n.told[1]}, {m.InUse(2).State, n.told[2]}}
			n.mu.Unlock()
			if got != c.want {
				t.Errorf("%s: %v, want %v", c.name, got, c.want)
			}
		}
	})
}
