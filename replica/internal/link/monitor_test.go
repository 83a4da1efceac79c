package link

import (
	"context"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// behaviour is how a link answers a probe.
type behaviour func(ctx context.Context, padBytes int) error

func takes(small, large time.Duration) behaviour {
	return func(ctx context.Context, padBytes int) error {
		d := small
		if padBytes > 0 {
			d = large
		}
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// stallsOften loses a packet of every third probe.
func stallsOften() behaviour {
	probes := 0
	return func(ctx context.Context, padBytes int) error {
		if probes++; probes%3 != 0 {
			return nil
		}
		return takes(200*time.Millisecond, 200*time.Millisecond)(ctx, padBytes)
	}
}

func fails(err error) behaviour { return func(context.Context, int) error { return err } }

// twoLinks is a network to node 1, with the addresses "a" and "b".
type twoLinks struct {
	*Monitor
	mu    sync.Mutex
	links [2]behaviour
	used  []string // each address that traffic was moved to
}

func startTwoLinks(t *testing.T) *twoLinks {
	n, began := &twoLinks{links: [2]behaviour{takes(0, 0), takes(0, 0)}}, time.Now().Add(-time.Hour)
	n.Monitor = NewMonitor(Config{Net: n, Clock: func() time.Duration { return time.Since(began) }, Interval: 400 * time.Millisecond,
		Timeout: 1500 * time.Millisecond, Changed: func(uint64, Status, Status) {}})
	t.Cleanup(n.Close)
	n.SetPeers(map[uint64]Peer{1: {Addresses: []string{"a", "b"}}})
	time.Sleep(time.Second)
	return n
}

func (n *twoLinks) Probe(ctx context.Context, _ uint64, link int, _ string, padBytes int) error {
	n.mu.Lock()
	answer := n.links[link]
	n.mu.Unlock()
	return answer(ctx, padBytes)
}

func (n *twoLinks) Use(_ uint64, addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.used = slices.Compact(append(n.used, addr))
}

func (n *twoLinks) set(link int, b behaviour, then time.Duration) {
	n.mu.Lock()
	n.links[link] = b
	n.mu.Unlock()
	time.Sleep(then)
}

func (n *twoLinks) mustHaveUsed(t *testing.T, want ...string) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Equal(n.used, want) {
		t.Errorf("traffic has used %q, want %q; links: %+v", n.used, want, n.Links(1))
	}
}

// Goal: each fault gets its name, and moves the traffic in time. It moves back only when the link has been good for StableAfter.
func TestMonitor_Faults(t *testing.T) {
	for _, tt := range []struct {
		want   State
		fault  behaviour
		within time.Duration
	}{
		{Down, takes(time.Hour, time.Hour), 3 * time.Second},
		{Down, fails(syscall.EHOSTUNREACH), time.Second},
		{LosesLarge, takes(0, time.Hour), 3 * time.Second},
		{Slow, takes(time.Millisecond, 52*time.Millisecond), 5 * time.Second},
		{Slow, stallsOften(), 5 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := startTwoLinks(t)
			n.set(0, tt.fault, tt.within)
			if got := n.Links(1)[0].State; got != tt.want {
				t.Errorf("the link is %q, want %q", got, tt.want)
			}
			n.set(0, takes(0, 0), StableAfter-time.Second)
			n.mustHaveUsed(t, "a", "b")
			time.Sleep(4 * time.Second)
			n.mustHaveUsed(t, "a", "b", "a")
		})
	}
}

// Goal: neither distance nor an agent's restart is a fault of a link.
func TestMonitor_NoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startTwoLinks(t)
		for link := range 2 {
			n.set(link, takes(200*time.Millisecond, 205*time.Millisecond), 0)
		}
		if time.Sleep(time.Minute); n.InUse(1).State != Good {
			t.Errorf("at a distance of 200 ms: %+v", n.InUse(1))
		}
		n.mu.Lock()
		n.used = nil // the sudden change was a fault
		n.mu.Unlock()
		for _, fault := range []behaviour{takes(time.Hour, time.Hour), fails(syscall.ECONNREFUSED)} { // a reboot
			n.set(0, fault, 0)
			n.set(1, fault, time.Minute)
		}
		n.set(0, takes(0, 0), 0)
		n.set(1, takes(0, 0), time.Second)
		if n.mustHaveUsed(t, "a"); n.InUse(1).State != Good {
			t.Errorf("a second after the start: %+v", n.InUse(1))
		}
	})
}

// Goal: a firewall that rejects on the preferred link moves the traffic, and a slow link is better than none.
func TestMonitor_LastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startTwoLinks(t)
		n.set(1, takes(0, 100*time.Millisecond), 10*time.Second)
		n.mustHaveUsed(t, "a")
		n.set(0, fails(syscall.ECONNREFUSED), 3*time.Second)
		n.mustHaveUsed(t, "a", "b")
	})
}
