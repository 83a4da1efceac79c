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
	forEver = time.Hour              // for a patience that no test waits for: the turn never passes
	aWhile  = 100 * time.Millisecond // for one that a test waits for, and a busy machine does not use up
)

// alone makes calls one after the other until they are served in turn; it returns the server's only connection.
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
		case c.turn.Count() > before+2: // the last call's part of it may still come
			waitFor(t, "the end of the last call", func() bool { return c.budget.busy() == 0 }) // else the next one has company
			return c
		case xid == 2000: // now and then the next call comes before the last one is done with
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

// Goal: a call that is served in turn and hangs does not hold up the next ones; its own reply follows.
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

// Goal: a client that does not take the reply of a call that was served in turn can send on.
func TestTurn_NotTaken(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{turnPatience: aWhile}, svc.program())
	nc := dialRaw(t, addr)
	c := alone(t, s, nc)
	_ = nc.(*net.TCPConn).SetReadBuffer(64 << 10) // less than a reply fits in between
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

// Goal: calls that come together, or while another is served in turn, have each a goroutine at once. Method: the
// turn never passes; calls that block would.
func TestTurn_Company(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{turnPatience: forEver}, svc.program())
	nc := dialRaw(t, addr)
	c := alone(t, s, nc)
	// Together. The first may be in turn by the time that the second comes: one segment.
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
	// The second while the first is served.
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

// Goal: the second of two calls that a client with Nagle's algorithm sends together does not wait for the first one's reply, or for
// the system's own acknowledgement after 40 ms. The best time of ten counts.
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
		if i >= 10 { // before, the system acknowledges at once by itself
			least = min(least, took)
		}
	}
	if least > 20*time.Millisecond {
		t.Errorf("the second call came %v after the first at best", least)
	}
}

// pending reports whether a connection has bytes that are not read. It looks at the socket only.
func pending(c *conn) (yes bool) {
	other := conn{server: c.server, nc: c.nc}
	other.initTurn()
	return other.turn.HasMore()
}

// Goal: Shutdown waits for a call that is served in turn, and its reply is sent; when it may not wait longer the
// call's context ends.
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

// Goal: the call that is served in turn ends when its client leaves, and nothing of the connection is left.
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

// Goal: what is no call leaves nothing in the budgets that all clients share. Method: many clients at a time that send
// records of different sizes, since requests are pooled; the race detector sees what the sum seldom shows.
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
