package transport

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// pair holds node 1, and an older and a younger instance of node 2, on an in-process network. Node
// 1's dials reach the older instance.
type pair struct {
	one, older, younger *node
}

func newTwins(t *testing.T) pair {
	ca := newAuthority(t, 1)
	toOne, toOlder, toYounger := newPipes(), newPipes(), newPipes()
	same := ca.identity(2)
	p := pair{
		one:     startNode(t, ca.identity(1), func(o *Options) { o.Listener, o.Dial = toOne, toOlder.dial }),
		older:   startNode(t, same, func(o *Options) { o.Listener, o.Dial = toOlder, toOne.dial }),
		younger: startNode(t, same, func(o *Options) { o.Listener, o.Dial = toYounger, toOne.dial }),
	}
	p.older.instance.began = p.older.instance.began.Add(-time.Hour)
	p.one.SetPeers(map[NodeID]string{2: "two"})
	return p
}

func (p pair) close() {
	for _, n := range []*node{p.one, p.older, p.younger} {
		n.Close()
	}
}

func (n *node) events() []string {
	n.seen.mu.Lock()
	defer n.seen.mu.Unlock()
	return slices.Clone(n.seen.events)
}

var members = map[NodeID]string{1: "one"}

// Goal: a clone of a running node takes over none of its connections, and is refused. The clone and
// the node that refuses it are each notified once, whichever instance connected first.
func TestRuns_Clone(t *testing.T) {
	for _, c := range []struct {
		name         string
		youngerFirst bool
		one          []string
		older        []string
	}{
		{"comes later", false, []string{"up 2", "twice 2 pipe pipe"}, []string{"up 1"}},
		{"was there first", true, []string{"up 2", "twice 2 pipe pipe"}, []string{"up 1"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTwins(t)
				defer p.close()
				first, second := p.older, p.younger
				if c.youngerFirst {
					first, second = second, first
				}
				first.SetPeers(members)
				time.Sleep(time.Second)
				second.SetPeers(members)
				time.Sleep(duplicateAfter + 2*greetTimeout)
				if got := p.older.events(); !slices.Equal(got, c.older) {
					t.Errorf("the older run heard %q, want %q", got, c.older)
				}
				if got := p.younger.events(); len(got) == 0 || got[len(got)-1] != "twice 2 pipe " {
					t.Errorf("the younger run heard %q", got)
				}
				time.Sleep(time.Minute)
				got := slices.DeleteFunc(p.one.events(), func(e string) bool { return strings.HasPrefix(e, "down") })
				if got = slices.Compact(got); !slices.Equal(got, c.one) {
					t.Errorf("the other node heard %q, want %q", got, c.one)
				}
				if n := strings.Count(p.one.seen.logged.String(), "\n"); n > 2 {
					t.Errorf("%d lines in the log of the other node:\n%s", n, p.one.seen.logged.String())
				}
			})
		})
	}
}

// Goal: a restart is not mistaken for a clone. The previous instance's connections may close
// immediately, or seconds later, as when its host has vanished.
func TestRuns_Restart(t *testing.T) {
	for name, lingers := range map[string]time.Duration{"ends": 0, "vanishes": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTwins(t)
				defer p.close()
				p.older.SetPeers(members)
				time.Sleep(time.Second)
				if lingers == 0 {
					p.older.Close()
				} else {
					time.AfterFunc(lingers, func() {
						p.older.Close()
					})
				}
				p.younger.SetPeers(members)
				time.Sleep(lingers + 10*time.Millisecond)
				if !p.younger.Connected(1) {
					time.Sleep(maxBackoff)
				}
				if !p.younger.Connected(1) {
					t.Error("the new run is not connected")
				}
				time.Sleep(time.Minute)
				if got := append(p.one.events(), p.younger.events()...); strings.Contains(strings.Join(got, ","), "twice") {
					t.Errorf("a restart is taken for a clone: %q", got)
				}
			})
		})
	}
}

// Goal: an instance that has ended does not count as connected, even while the handler is still
// processing its last message, as when the log waits for its disk. Method: real connections.
func TestRuns_BusyReader(t *testing.T) {
	one, two := startPair(t)
	busy, free := make(chan struct{}), make(chan struct{})
	one.seen.set(func(r *recorder) { r.onRaft = func([]Message) { close(busy); <-free } })
	defer close(free)
	two.Send(1, []Message{plainMessage(raftpb.MsgAppResp, 1)})
	<-busy
	next := instance{id: 7, began: time.Now().Add(time.Hour)}
	older := func() *conn {
		one.mu.RLock()
		defer one.mu.RUnlock()
		return one.olderInstance(2, next)
	}
	if older() == nil {
		t.Fatal("a run that is there does not count")
	}
	two.Close()
	for deadline := time.Now().Add(5 * time.Second); older() != nil; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a run that has ended counts")
		}
	}
}

// Goal: a node that has moved is found at an alternative address. Making that address its main
// address does not break the connection. Method: virtual time, and a network in which only one
// address works.
func TestPlaces_Found(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newAuthority(t, 1)
		toOne, toTwo := newPipes(), newPipes()
		one := startNode(t, ca.identity(1), func(o *Options) {
			o.Listener = toOne
			o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if addr != "new" {
					return nil, errors.New("no route to host")
				}
				return toTwo.dial(ctx, addr)
			}
		})
		two := startNode(t, ca.identity(2), func(o *Options) { o.Listener, o.Dial = toTwo, toOne.dial })
		defer one.Close()
		defer two.Close()
		two.SetPeers(members)
		one.SetPeers(map[NodeID]string{2: "old"})
		time.Sleep(time.Second)
		if one.Connected(2) {
			t.Fatal("connected at an address where nobody is")
		}
		one.AlsoAt(2, []string{"older", "new"})
		time.Sleep(time.Second)
		if !one.Connected(2) || one.Address(2) != "new" {
			t.Fatalf("connected %v at %s", one.Connected(2), one.Address(2))
		}
		one.SetPeers(map[NodeID]string{2: "new"})
		one.AlsoAt(2, nil)
		time.Sleep(time.Second)
		if got := one.events(); !slices.Equal(got, []string{"up 2"}) || one.Address(2) != "new" {
			t.Errorf("events %q, at %s", got, one.Address(2))
		}
		one.SetPeers(map[NodeID]string{2: "elsewhere"}) // as if the node had announced another address
		time.Sleep(time.Second)
		if one.Connected(2) {
			t.Error("still connected where it is not wanted")
		}
		one.seen.mu.Lock()
		defer one.seen.mu.Unlock()
		if n := strings.Count(one.seen.logged.String(), "cannot connect"); n > 3 {
			t.Errorf("%d lines:\n%s", n, one.seen.logged.String())
		}
	})
}
