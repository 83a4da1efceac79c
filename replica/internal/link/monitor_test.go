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
		if padBytes == largeBytes {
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

	bytesPerSecond       uint64        // through this node's port
	ownDelay, otherDelay time.Duration // as told on the link "a"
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

func (*twoLinks) UnpaddedProbes() uint64 { return 0 }

func (n *twoLinks) Use(_ uint64, addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.used = slices.Compact(append(n.used, addr))
}

func (n *twoLinks) PortTo(addr string) (name string, sent, received uint64, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return addr, uint64(n.Clock().Seconds() * float64(n.bytesPerSecond)), 0, nil
}

func (n *twoLinks) SetQueueDelayFor(_ uint64, link int, delay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if link == 0 {
		n.ownDelay = delay
	}
}

func (n *twoLinks) QueueDelayOf(_ uint64, link int) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.otherDelay * time.Duration(1-link)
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

// Goal: the queue of a busy port, at either end, moves no traffic. That of a slow port does, and so do
// real faults under load, within 5 s.
func TestMonitor_Load(t *testing.T) {
	const queue = 250 * time.Millisecond
	queued := takes(queue, 6*queue)
	for name, c := range map[string]struct {
		bytesPerSecond       uint64
		ownDelay, otherDelay time.Duration
		link                 behaviour
		want                 []string
	}{
		"this port is busy":          {12e6, queue, 0, queued, []string{"a"}},
		"the other port is busy":     {0, 0, queue, queued, []string{"a"}},
		"a slow port is saturated":   {1.2e6, 0, 0, queued, []string{"a", "b"}},
		"a busy port loses packets":  {12e6, 0, 0, stallsOften(), []string{"a", "b"}},
		"a busy port has a bad MTU":  {12e6, queue, 0, takes(queue, time.Hour), []string{"a", "b"}},
		"a busy port's cable is cut": {12e6, 0, queue, takes(time.Hour, time.Hour), []string{"a", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startTwoLinks(t)
				n.mu.Lock()
				n.bytesPerSecond, n.otherDelay = c.bytesPerSecond, c.otherDelay
				n.mu.Unlock()
				if c.ownDelay > 0 { // a queue takes a moment to fill
					n.set(0, takes(queue/2, 3*queue), 1500*time.Millisecond)
				}
				n.set(0, c.link, 5*time.Second)
				n.mustHaveUsed(t, c.want...)
				time.Sleep(time.Minute)
				n.mustHaveUsed(t, c.want...)
				n.mu.Lock()
				defer n.mu.Unlock()
				if len(c.want) == 1 && n.ownDelay != c.ownDelay {
					t.Errorf("this node tells a queue delay of %s, want %s", n.ownDelay, c.ownDelay)
				}
			})
		})
	}
}
