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

// from adds a listener whose clients appear to come from addr, and returns the listener's address.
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

// announce opens a connection, and sends the start of a record of n bytes that it never completes.
func announce(t *testing.T, addr string, n int) net.Conn {
	t.Helper()
	nc := dialRaw(t, addr)
	if _, err := nc.Write(append(words(lastFragment|uint32(n)), 1, 2, 3)); err != nil {
		t.Fatal(err)
	}
	return nc
}

// Goal: hosts that start large requests on many connections, and never complete them, exhaust only
// their own shares of the memory. Large requests of another host and of loopback clients are still
// answered. All memory is released when those hosts disconnect.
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

// state returns the number of reserved bytes and of waiters.
func (b *budget) state() (heldBytes int64, waiters int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.heldBytes, b.waiters
}

// Goal: the limits on connections follow the table in share.go. All remote hosts together get half
// of them, one host gets at most an eighth, and later hosts get less (see allowance). Loopback
// clients get the rest. IPv6 hosts are identified by their /64 prefix.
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

// Goal: calls on hold do not count against their connection's limits. Their number is limited for
// each connection, and their memory for all connections together. Droppable calls get half of these
// limits. Everything is released once the calls are answered.
func TestHold(t *testing.T) {
	const procHold, procHoldLater = 1, 2
	release, results := make(chan struct{}), make(chan bool, 1000)
	program := Program{Number: testProgram, Low: 3, High: 3, Handle: func(ctx context.Context, c *Call, r *Reply) AcceptStat {
		switch c.Proc {
		case procHold, procHoldLater:
			ok := c.Hold(c.Proc == procHoldLater)
			results <- ok && c.Hold(true) // a second Hold has no effect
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
	expect("calls that cannot be dropped", 8, 2) // four are not on hold, which is MaxRequests
	blocked := make(chan error, 1)
	go func() {
		_, err := c.Call(context.Background(), testProgram, 3, 9, nil, nil)
		blocked <- err
	}()

	// Another connection still works, although its calls on hold exceed MaxConnBytes.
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
	// The limit for calls on hold is 24 MiB, and 12 MiB for droppable calls.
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

// Goal: a connection whose client vanishes while a reply is in flight closes after a minute, and
// not after 15 minutes. While a remote host has calls on hold, it closes after seconds, because
// that client may have moved to another node. Loopback clients cannot move. Method: the test reads
// the socket options.
func TestServer_UserTimeout(t *testing.T) {
	release := make(chan struct{})
	fresh := make(chan bool, 2)
	s, local := startServer(t, Options{}, Program{Number: testProgram, Low: 3, High: 3, Handle: func(_ context.Context, c *Call, _ *Reply) AcceptStat {
		c.Hold(false)
		fresh <- c.Fresh()
		<-release
		return Success
	}})
	timeouts := func() (ms [2]int) { // of the loopback client, and of the remote one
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
