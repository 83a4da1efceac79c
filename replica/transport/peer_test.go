package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// pipes is an in-process network. Its listener accepts every dial, to any address.
type pipes struct {
	dialled chan net.Conn
	silentListener
}

func newPipes() *pipes {
	return &pipes{dialled: make(chan net.Conn, 2*lanes), closed: make(chan struct{})}
}

func (p *pipes) dial(ctx context.Context, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case <-p.closed:
		return nil, syscall.ECONNREFUSED
	default:
	}
	select {
	case p.dialled <- far:
		return near, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.dialled:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// Goal: connections to a node that has not called SetPeers yet wait, and are answered immediately
// once it has. No peer is refused as a non-member, and the handler is not called before then.
// Method: virtual time.
func TestTransport_CallsWaitForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newAuthority(t, 1)
		toOne, toTwo := newPipes(), newPipes()
		one := startNode(t, ca.identity(1), func(o *Options) { o.Listener, o.Dial = toOne, toTwo.dial })
		two := startNode(t, ca.identity(2), func(o *Options) { o.Listener, o.Dial = toTwo, toOne.dial })
		one.SetPeers(map[NodeID]string{2: "two"})
		synctest.Sleep(greetTimeout / 2)
		if len(toTwo.dialled) != lanes || len(one.seen.events) > 0 || one.seen.logged.Len() > 0 || two.seen.logged.Len() > 0 {
			t.Fatalf("%d connections wait, want %d; events %q; log:\n%s%s",
				len(toTwo.dialled), lanes, one.seen.events, one.seen.logged.String(), two.seen.logged.String())
		}
		began := time.Now()
		two.SetPeers(map[NodeID]string{1: "one"})
		synctest.Wait()
		if waited := time.Since(began); !one.Connected(2) || !two.Connected(1) || waited > 0 {
			t.Fatalf("after %v: connected %v, %v", waited, one.Connected(2), two.Connected(1))
		}
		if answer, err := one.Call(t.Context(), 2, []byte("who leads?")); err != nil || string(answer) != "who leads?" {
			t.Errorf("the call got %q, %v", answer, err)
		}
		one.Close()
		two.Close()
	})
}

// silentListener accepts nothing.
type silentListener struct {
	once   sync.Once
	closed chan struct{}
}

func (l *silentListener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l *silentListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *silentListener) Addr() net.Addr { return &net.TCPAddr{} }

// Goal: the delay between dials doubles from minBackoff to maxBackoff, a kick causes an immediate
// dial, and repeated failures are logged once. Method: virtual time, and a network that is down.
func TestPeer_Backoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var dials []time.Duration
		began := time.Now()
		count := func() int {
			mu.Lock()
			defer mu.Unlock()
			return len(dials)
		}
		one := startNode(t, newAuthority(t, 1).identity(1), func(o *Options) {
			o.Listener = &silentListener{closed: make(chan struct{})}
			o.Dial = func(context.Context, string) (net.Conn, error) {
				mu.Lock()
				defer mu.Unlock()
				dials = append(dials, time.Since(began))
				return nil, errors.New("network is down")
			}
		})
		one.SetPeers(map[NodeID]string{2: "two:1"})
		synctest.Sleep(10 * time.Second)
		var want []time.Duration
		for at, delay := time.Duration(0), minBackoff; at < 10*time.Second; delay = min(2*delay, maxBackoff) {
			want = append(want, at, at, at) // the lanes
			at += delay
		}
		mu.Lock()
		if !slices.Equal(dials, want) {
			t.Errorf("dials at %v, want %v", dials, want)
		}
		mu.Unlock()
		before := count()
		one.peer(2).kick()
		synctest.Wait()
		if count() != before+lanes {
			t.Errorf("a kick made %d dials", count()-before)
		}
		if n := strings.Count(one.seen.logged.String(), "\n"); n != 1 {
			t.Errorf("%d log lines:\n%s", n, one.seen.logged.String())
		}
		one.Close()
	})
}

// Goal: a node's new connection delivers nothing before the old one has delivered its last
// message, or a lane's order would break.
func TestRegister_WaitsForOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fresh := func() *conn {
			a, _ := net.Pipe()
			c := new(Transport).newConn(a, idleReadBytes)
			c.node, c.lane = 2, bulkLane
			return c
		}
		tr := &Transport{
			peers:    map[NodeID]*peer{2: {}},
			incoming: map[incomingKey]*conn{},
		}
		old, next := fresh(), fresh()
		if err := tr.register(old); err != nil {
			t.Fatal(err)
		}
		registered := make(chan error, 1)
		go func() { registered <- tr.register(next) }()
		synctest.Wait()
		select {
		case <-old.gone:
		default:
			t.Error("the old connection stays open")
		}
		if len(registered) > 0 {
			t.Fatal("the new connection did not wait for the old one")
		}
		close(old.done)
		if err := <-registered; err != nil {
			t.Fatal(err)
		}
		tr.unregister(old) // a late unregister must not remove the new connection
		if tr.incoming[incomingKey{2, bulkLane}] != next {
			t.Error("the new connection is not registered")
		}
	})
}

// lossRecorder is a recorder that implements LossHandler.
type lossRecorder struct{ *recorder }

func (r lossRecorder) PeerLost(node NodeID, refused bool, cause error) {
	r.note(func() { r.events = append(r.events, fmt.Sprintf("lost %d, refused %t: %v", node, refused, cause)) })
}

// Goal: a LossHandler learns which lane was lost and why, and gets no PeerDown. Method: real connections.
func TestLossHandler(t *testing.T) {
	ca := newAuthority(t, 1)
	one := startNode(t, ca.identity(1), func(o *Options) { o.Handler = lossRecorder{o.Handler.(*recorder)} })
	two := startNode(t, ca.identity(2))
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")

	one.mu.Lock()
	bulk := one.peers[2].links[bulkLane-1].conn.Load()
	one.mu.Unlock()
	bulk.fail(syscall.ETIMEDOUT)
	one.seen.awaitEvents(t, "up 2", "lost 2, refused false: bulk lane: connection timed out", "up 2")
}

// Goal: an outage does not flood the journal, even if its dials fail with changing errors. The next outage is logged again.
func TestPeer_LogsEachCauseOnce(t *testing.T) {
	var out strings.Builder
	p := &peer{ctx: t.Context(), log: slog.New(slog.NewTextHandler(&out, nil))}
	for outage := 1; outage <= 2; outage++ {
		for port := range 10 {
			for _, cause := range []error{os.ErrDeadlineExceeded, syscall.EHOSTUNREACH} {
				p.logDialError(beatLane, "192.0.2.1:7370", fmt.Errorf("dial from port %d: %w", port, cause))
			}
		}
		if lines := strings.Count(out.String(), "\n"); lines != 2*outage {
			t.Errorf("%d outages have left %d lines:\n%s", outage, lines, &out)
		}
		p.resetDialErrors()
	}
}
