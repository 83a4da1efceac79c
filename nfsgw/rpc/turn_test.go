package rpc

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"
)

const (
	forEver = time.Hour              // a turnPatience with which the turn never passes
	aWhile  = 100 * time.Millisecond // short enough to wait for, and long enough for a busy machine
)

// alone makes one call at a time until the server serves them inline. It returns the server's only
// connection.
func alone(t *testing.T, s *Server, nc net.Conn) *conn {
	t.Helper()
	var c *conn
	for xid, before := uint32(1000), uint64(0); ; xid++ {
		send(t, nc, appendCall(nil, xid, testProgram, 3, procEcho, nil))
		expectReply(t, nc, xid)
		if c == nil {
			s.mu.Lock()
			for c = range s.conns {
			}
			s.mu.Unlock()
			before = c.turn.Count()
		}
		switch {
		case c.turn.Count() > before+2: // the previous call may still add to the count
			// Wait, or the next call would overlap with this one, and not be served inline.
			waitFor(t, "the end of the last call", func() bool { return c.budget.busy() == 0 })
			return c
		case xid == 2000: // generous, because a call sometimes overlaps with the previous one
			t.Fatal("calls one after the other are not served in turn")
		}
	}
}

func expectReply(t *testing.T, nc net.Conn, xid uint32) {
	t.Helper()
	got, err := readReply(nc)
	if err != nil || binary.BigEndian.Uint32(got) != xid {
		t.Fatalf("%x, %v; want xid %d", got, err, xid)
	}
}

func send(t *testing.T, nc net.Conn, calls ...[]byte) {
	t.Helper()
	var all []byte
	for _, c := range calls {
		all = append(all, record(c)...)
	}
	if _, err := nc.Write(all); err != nil {
		t.Fatal(err)
	}
}

// Goal: an inline call that blocks does not block later calls, and is still answered.
func TestTurn_Hangs(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{turnPatience: aWhile}, svc.program())
	nc := dialRaw(t, addr)
	c := alone(t, s, nc)
	before := c.turn.Count()
	send(t, nc, appendCall(nil, 1, testProgram, 3, procBlock, nil))
	<-svc.entered
	if c.turn.Count() == before {
		t.Error("the call that hangs has not been served in turn")
	}
	for xid := uint32(2); xid < 40; xid++ {
		send(t, nc, appendCall(nil, xid, testProgram, 3, procEcho, nil))
		expectReply(t, nc, xid)
	}
	close(svc.release)
	expectReply(t, nc, 1)
	alone(t, s, nc)
}

// Goal: a client that does not read the reply to an inline call can still send further calls.
func TestTurn_NotTaken(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{turnPatience: aWhile}, svc.program())
	nc := dialRaw(t, addr)
	c := alone(t, s, nc)
	_ = nc.(*net.TCPConn).SetReadBuffer(64 << 10) // the socket buffers cannot hold the reply
	_ = c.nc.(*net.TCPConn).SetWriteBuffer(64 << 10)
	before := c.turn.Count()
	send(t, nc, append(appendCall(nil, 1, testProgram, 3, procBig, nil), words(1<<20)...))
	waitFor(t, "the call's turn", func() bool { return c.turn.Count() >= before+2 })
	send(t, nc, appendCall(nil, 2, testProgram, 3, procBlock, nil))
	<-svc.entered
	close(svc.release)
	for range 2 { // in any order
		if _, err := readReply(nc); err != nil {
			t.Fatal(err)
		}
	}
}

// Goal: calls that arrive together, or while another is served inline, each get their own
// goroutine. Method: the turn never passes, so a blocked inline call would block the connection.
func TestTurn_Company(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{turnPatience: forEver}, svc.program())
	nc := dialRaw(t, addr)
	c := alone(t, s, nc)
	// Two calls together. They are sent in one segment, or the first could be served inline.
	send(t, nc, appendCall(nil, 1, testProgram, 3, procBlock, nil), appendCall(nil, 2, testProgram, 3, procBlock, nil))
	<-svc.entered
	<-svc.entered
	svc.release <- struct{}{}
	svc.release <- struct{}{}
	for range 2 {
		if _, err := readReply(nc); err != nil {
			t.Fatal(err)
		}
	}
	alone(t, s, nc)
	// A second call arrives while the first is served inline.
	send(t, nc, appendCall(nil, 3, testProgram, 3, procBlock, nil))
	<-svc.entered
	send(t, nc, appendCall(nil, 4, testProgram, 3, procBlock, nil))
	waitFor(t, "the bytes of the second call", func() bool { return pending(c) })
	svc.release <- struct{}{}
	expectReply(t, nc, 3)
	<-svc.entered
	send(t, nc, appendCall(nil, 5, testProgram, 3, procEcho, nil))
	expectReply(t, nc, 5)
	close(svc.release)
	expectReply(t, nc, 4)
}

// Goal: if a client with Nagle's algorithm sends two calls together, the second waits neither for
// the first reply nor for the kernel's delayed acknowledgement (40 ms). The best of ten times
// counts.
func TestTurn_Nagle(t *testing.T) {
	svc := newTestService()
	_, addr := startServer(t, Options{}, svc.program())
	nc := dialRaw(t, addr)
	if err := nc.(*net.TCPConn).SetNoDelay(false); err != nil {
		t.Fatal(err)
	}
	least := time.Hour
	for i := range 20 {
		send(t, nc, appendCall(nil, 1, testProgram, 3, procBlock, nil))
		send(t, nc, appendCall(nil, 2, testProgram, 3, procBlock, nil))
		<-svc.entered
		began := time.Now()
		<-svc.entered
		took := time.Since(began)
		for range 2 {
			svc.release <- struct{}{}
			if _, err := readReply(nc); err != nil {
				t.Fatal(err)
			}
		}
		if i >= 10 { // on a new connection, the kernel acknowledges immediately anyway
			least = min(least, took)
		}
	}
	if least > 20*time.Millisecond {
		t.Errorf("the second call came %v after the first at best", least)
	}
}

// pending reports whether a connection's socket holds unread bytes. It ignores the read-ahead
// buffer.
func pending(c *conn) (yes bool) {
	other := conn{server: c.server, nc: c.nc}
	other.initTurn()
	return other.turn.HasMore()
}

// Goal: Shutdown waits for an inline call, whose reply is sent. If Shutdown's context ends first,
// the call's context is cancelled.
func TestTurn_Shutdown(t *testing.T) {
	for _, patience := range []time.Duration{forEver, time.Millisecond} {
		for _, kind := range []string{"waits", "cannot wait"} {
			svc := newTestService()
			s, addr := startServer(t, Options{turnPatience: patience}, svc.program())
			nc := dialRaw(t, addr)
			alone(t, s, nc)
			send(t, nc, appendCall(nil, 1, testProgram, 3, procBlock, nil))
			<-svc.entered
			ctx, cancel := context.WithCancel(context.Background())
			done := make(chan error, 1)
			go func() { done <- s.Shutdown(ctx) }()
			waitFor(t, "the shutdown", s.closing.Load)
			if kind == "waits" {
				close(svc.release)
				expectReply(t, nc, 1)
			} else {
				cancel()
			}
			if err := <-done; (err == nil) != (kind == "waits") {
				t.Errorf("patience %s, %s: %v", patience, kind, err)
			}
			if _, ended := svc.counts(); (ended == 0) != (kind == "waits") {
				t.Errorf("patience %s, %s: %d calls were ended", patience, kind, ended)
			}
			cancel()
			if n := s.Connections(); n != 0 {
				t.Errorf("%d connections are left", n)
			}
		}
	}
}

// Goal: an inline call is cancelled when its client disconnects, and all of the connection's
// resources are released.
func TestTurn_Gone(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{}, svc.program())
	nc := dialRaw(t, addr)
	alone(t, s, nc)
	send(t, nc, appendCall(nil, 1, testProgram, 3, procBlock, nil))
	<-svc.entered
	_ = nc.Close()
	<-svc.finished
	waitFor(t, "the end of the connection", func() bool { return s.Connections() == 0 })
	b := s.local.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.heldBytes != 0 || b.running != 0 {
		t.Errorf("%d bytes and %d requests are still counted", b.heldBytes, b.running)
	}
}

// babble is a client that sends one record again and again.
type babble struct {
	net.Conn
	record []byte
	at     int
}

func (b *babble) Read(p []byte) (int, error) {
	n := copy(p, b.record[b.at:])
	b.at = (b.at + n) % len(b.record)
	return n, nil
}

func (b *babble) SetReadDeadline(time.Time) error { return nil }

// Goal: a record that is not a call leaks nothing in the shared budgets. Method: many clients
// concurrently send records of different sizes, because requests are pooled. The race detector
// finds a use after free more reliably than the final sum does.
func TestServer_GarbageIsFree(t *testing.T) {
	s := NewServer(Options{})
	var clients sync.WaitGroup
	for i := range 8 {
		clients.Go(func() {
			nc := &babble{record: record(append(words(1, msgReply, 0, 0, 0, 0), make([]byte, 4000*(i%3))...))}
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			c := newConn(s, nc, netip.AddrPort{}, false, ctx, cancel)
			c.setLimits(s.local, nil)
			c.initTurn()
			for range 10000 {
				if err := c.read(); err != errNoCall {
					t.Error(err)
					return
				}
			}
		})
	}
	clients.Wait()
	if n := s.local.budget.heldBytes; n != 0 {
		t.Errorf("%d bytes are still counted", n)
	}
}
