package rpc

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// elsewhere is a listener whose clients seem to come from addr.
type elsewhere struct {
	net.Listener
	addr string
}

type movedConn struct {
	*net.TCPConn
	remote net.Addr
}

func (c movedConn) RemoteAddr() net.Addr { return c.remote }

func (l elsewhere) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	port := nc.RemoteAddr().(*net.TCPAddr).Port
	return movedConn{nc.(*net.TCPConn), &net.TCPAddr{IP: net.ParseIP(l.addr), Port: port}}, nil
}

// from serves clients that seem to come from addr and returns where they connect to.
func from(t *testing.T, s *Server, addr string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(elsewhere{l, addr}) }()
	return l.Addr().String()
}

func (s *Server) connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// announce opens a connection and begins a record of n bytes that never comes.
func announce(t *testing.T, addr string, n int) net.Conn {
	t.Helper()
	nc := dialRaw(t, addr)
	if _, err := nc.Write(append(words(lastFragment|uint32(n)), 1, 2, 3)); err != nil {
		t.Fatal(err)
	}
	return nc
}

// Goal: hosts that begin large requests on many connections and end none use up their own shares of
// the memory: another host's and the loopback clients' large requests are answered meanwhile. When
// they leave, all is given back.
func TestShare_Memory(t *testing.T) {
	for _, greedy := range []int{2, 3, 7} {
		t.Run(fmt.Sprint(greedy, " greedy"), func(t *testing.T) {
			svc := newTestService()
			s, local := startServer(t, Options{}, svc.program()) // other hosts have 32 MiB
			const each = 40
			var slow []net.Conn
			for i := range greedy {
				addr := from(t, s, fmt.Sprint("192.0.2.", i+10))
				for range each {
					slow = append(slow, announce(t, addr, 1<<20))
				}
			}
			size := int64(s.pools.round(Headroom + 1<<20))
			waitFor(t, "each connection has room for its record or waits for it", func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				held, waiters := s.others.budget.state()
				for _, sh := range s.shares {
					_, n := sh.budget.state()
					waiters += n
				}
				return int(held/size)+waiters == greedy*each
			})
			for name, addr := range map[string]string{"another host": from(t, s, "192.0.2.8"), "loopback": local} {
				ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
				for range 3 {
					if _, err := dial(t, addr).Call(ctx, testProgram, 3, procEcho, nil, func(b []byte) []byte { return append(b, make([]byte, 1<<20)...) }); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				}
				cancel()
			}
			for _, nc := range slow {
				_ = nc.Close()
			}
			for _, b := range []*budget{s.local.budget, s.others.budget} {
				waitFor(t, "nothing is held", func() bool {
					held, _ := b.state()
					return held == 0 && b.busy() == 0
				})
			}
		})
	}
}

// state is how many bytes are held and how many wait for some.
func (b *budget) state() (heldBytes int64, waiters int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.heldBytes, b.waiters
}

// Goal: one host gets an eighth of the connections, and leaves as many of three quarters of what all other
// hosts have, a half; loopback clients get the rest; a host's share ends with its last connection. IPv6 hosts are
// told apart by /64.
func TestShare_Connections(t *testing.T) {
	svc := newTestService()
	s, local := startServer(t, Options{MaxConns: 64}, svc.program())
	open := func(addr string, want int) {
		t.Helper()
		before := s.connections()
		for range want + 5 {
			dialRaw(t, addr)
		}
		waitFor(t, fmt.Sprint(want, " connections more"), func() bool { return s.connections() == before+want })
	}
	open(from(t, s, "192.0.2.7"), 8)
	open(from(t, s, "2001:db8::1"), 8)
	extra := dialRaw(t, from(t, s, "2001:db8::ffff"))
	if _, err := extra.Read(make([]byte, 1)); err == nil {
		t.Error("another address of the same /64 has a share of its own")
	}
	open(from(t, s, "2001:db8:0:1::1"), 4)
	open(from(t, s, "192.0.2.8"), 2)
	for i := range 10 {
		open(from(t, s, fmt.Sprint("192.0.2.", i+10)), 1)
	}
	open(from(t, s, "192.0.2.9"), 0)
	open(local, 32)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.shares) != 14 {
		t.Errorf("%d shares, want 14", len(s.shares))
	}
}

// Goal: calls on hold leave their connection's limits, which are then free for others; as many as
// may be, and no more; droppable ones half as many; their memory is bounded over all connections,
// and all is given back when they are answered.
func TestHold(t *testing.T) {
	const procHold, procHoldLater = 1, 2
	release, results := make(chan struct{}), make(chan bool, 1000)
	program := Program{Number: testProgram, Low: 3, High: 3, Handle: func(ctx context.Context, c *Call, r *Reply) AcceptStat {
		switch c.Proc {
		case procHold, procHoldLater:
			ok := c.Hold(c.Proc == procHoldLater)
			results <- ok && c.Hold(true) // again changes nothing
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return Success
	}}
	s, addr := startServer(t, Options{MaxRequests: 4, MaxConnBytes: 1 << 20, MaxTotalBytes: 64 << 20}, program)
	var answered []chan error
	var conns []*Client
	call := func(c *Client, proc uint32, n int) {
		done := make(chan error, 1)
		answered = append(answered, done)
		go func() {
			_, err := c.Call(context.Background(), testProgram, 3, proc, nil, func(b []byte) []byte { return append(b, make([]byte, n)...) })
			done <- err
		}()
	}
	connect := func() *Client {
		c := dial(t, addr)
		conns = append(conns, c)
		return c
	}
	expect := func(what string, held, not int) {
		t.Helper()
		for range held + not {
			if <-results {
				held--
			} else {
				not--
			}
		}
		if held != 0 || not != 0 {
			t.Errorf("%s: %d more held and %d more not than there were", what, held, not)
		}
	}
	c := connect()
	for range 10 {
		call(c, procHoldLater, 0)
	}
	expect("droppable calls", 8, 2)
	for range 10 {
		call(c, procHold, 0)
	}
	expect("calls that cannot be dropped", 8, 2) // which leaves four that are not on hold, as many as may be in flight
	blocked := make(chan error, 1)
	go func() {
		_, err := c.Call(context.Background(), testProgram, 3, 9, nil, nil)
		blocked <- err
	}()

	// Another connection: its memory is free again although it waits with more than it may have.
	big := connect()
	for range 8 {
		call(big, procHold, 900<<10)
		expect("a large call", 1, 0)
	}
	if _, err := big.Call(context.Background(), testProgram, 3, 9, nil, nil); err != nil {
		t.Errorf("a call beside large ones on hold: %v", err)
	}
	onHold := func() int64 {
		s.local.mu.Lock()
		defer s.local.mu.Unlock()
		return s.local.heldBytes
	}
	if n := onHold(); n < 8*900<<10 || n > s.local.maxHeldBytes {
		t.Errorf("%d bytes on hold", n)
	}
	// 24 MiB may be on hold, of droppable calls 12.
	third := connect()
	for range 3 {
		call(third, procHoldLater, 1<<20)
		expect("a large droppable call", 1, 0)
	}
	call(connect(), procHoldLater, 1<<20)
	expect("one above half of what may be held", 0, 1)

	close(release)
	for _, done := range append(answered, blocked) {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	waitFor(t, "all is given back", func() bool {
		s.local.budget.mu.Lock()
		defer s.local.budget.mu.Unlock()
		return s.local.budget.heldBytes == 0 && s.local.budget.running == 0 && onHold() == 0
	})
	if (&Call{}).Hold(false) {
		t.Error("a call without a connection is on hold")
	}
}

// Goal: a connection whose client has gone silently, with a reply on its way, ends in a minute, not
// in a quarter of an hour; in seconds while calls of another host are on hold, which may have gone to another node. This node's own
// clients cannot. Looked at are the socket's options.
func TestServer_UserTimeout(t *testing.T) {
	release := make(chan struct{})
	fresh := make(chan bool, 2)
	s, local := startServer(t, Options{}, Program{Number: testProgram, Low: 3, High: 3, Handle: func(_ context.Context, c *Call, _ *Reply) AcceptStat {
		c.Hold(false)
		fresh <- c.Fresh()
		<-release
		return Success
	}})
	timeouts := func() (ms [2]int) { // of the local client, and the other
		s.mu.Lock()
		defer s.mu.Unlock()
		for c := range s.conns {
			control(c.nc, func(fd int) {
				n, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
				if err != nil {
					t.Error(err)
				}
				if c.share == nil {
					ms[0] = n
				} else {
					ms[1] = n
				}
			})
		}
		return ms
	}
	clients := []net.Conn{dialRaw(t, local), dialRaw(t, from(t, s, "192.0.2.7"))}
	waitFor(t, "a minute for both", func() bool { return timeouts() == [2]int{60_000, 60_000} })
	for i, nc := range clients {
		send(t, nc, appendCall(nil, 1, testProgram, 3, 1, nil))
		if got := <-fresh; got != (i == 1) {
			t.Errorf("client %d: fresh is %t", i, got)
		}
	}
	if got := timeouts(); got != [2]int{60_000, 5_000} {
		t.Errorf("with calls on hold: %v ms", got)
	}
	close(release)
	waitFor(t, "a minute again", func() bool { return timeouts() == [2]int{60_000, 60_000} })
}
