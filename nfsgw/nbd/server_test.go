package nbd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"trinas/nfsgw/turn"
)

// gate provides a disk.before hook that blocks one kind of operation until the test releases it.
type gate struct {
	what    string
	entered chan struct{}
	leave   chan error
}

func newGate(what string) *gate {
	return &gate{what: what, entered: make(chan struct{}, 1000), leave: make(chan error)}
}

func (g *gate) before(ctx context.Context, what string) error {
	if what != g.what {
		return nil
	}
	g.entered <- struct{}{}
	select {
	case err := <-g.leave:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Goal: a blocked request delays no other, and replies are sent as soon as they are ready.
func TestServe_AnyOrder(t *testing.T) {
	d, g := newDisk("disk", 1<<20), newGate("write")
	d.before = g.before
	c := serve(t, d, Options{}).dial(t)
	c.open("disk", false)
	for range 3 { // the first write has its own goroutine, and the later ones are served inline
		c.send(request28(cmdWrite, 0, 1, 0, 4096), make([]byte, 4096))
		<-g.entered
		for range 100 {
			c.send(request28(cmdFlush, 0, 2, 0, 0))
			if got := c.receive(16); got[15] != 2 {
				t.Fatalf("got %x", got)
			}
		}
		g.leave <- syscall.ENOSPC
		if got := c.receive(16); !bytes.Equal(got, join(u32(magicSimple), u32(errnoNoSpace), u64(1))) {
			t.Errorf("got %x", got)
		}
		for range 100 {
			c.do(cmdFlush, 0, 0, 0, nil)
		}
	}
}

// Goal: the reader stops serving requests inline as soon as that has delayed another request.
func TestServe_Company(t *testing.T) {
	d, g := newDisk("disk", 1<<20), newGate("write")
	d.before = g.before
	s := serve(t, d, Options{})
	c := s.dial(t)
	c.open("disk", false)
	conn := <-s.last
	for range 2 * turn.Alone {
		c.do(cmdFlush, 0, 0, 0, nil)
	}
	if conn.turn.Count() == 0 {
		t.Error("the reader serves nothing of what comes alone")
	}
	write := func() { c.send(request28(cmdWrite, 0, 1, 0, 4096), make([]byte, 4096)) }
	write()
	<-g.entered
	write()
	time.Sleep(time.Millisecond) // more than backlogCheckAfter
	g.leave <- nil
	<-g.entered
	if conn.turn.Count()%2 == 1 {
		t.Error("the reader serves the request that it has held up")
	}
	g.leave <- nil
	c.receive(32)
}

// Goal: malformed requests, and lengths above the protocol's limit, close only their own
// connection.
func TestServe_Garbage(t *testing.T) {
	s := serve(t, newDisk("disk", 1<<20), Options{RequestTimeout: 200 * time.Millisecond})
	other := s.dial(t)
	other.open("disk", true)
	for name, tc := range map[string]struct {
		send []byte
		want error
	}{
		"no request":         {make([]byte, 28), ErrProtocol},
		"2 GiB of write":     {request28(cmdWrite, 0, 1, 0, 1<<31), ErrProtocol},
		"half a head":        {request28(cmdWrite, 0, 1, 0, 4096)[:20], os.ErrDeadlineExceeded},
		"half a write":       {join(request28(cmdWrite, 0, 1, 0, 4096), make([]byte, 4095)), os.ErrDeadlineExceeded},
		"half a long one":    {join(request28(cmdWrite, 0, 1, 0, 100<<10), make([]byte, 50<<10)), os.ErrDeadlineExceeded},
		"half a refused one": {join(request28(cmdWrite, 0, 1, 1<<20, 100<<10), make([]byte, 50<<10)), os.ErrDeadlineExceeded},
	} {
		c := s.dial(t)
		c.open("disk", true)
		c.send(tc.send)
		c.closed()
		if err := s.end(t); !errors.Is(err, tc.want) {
			t.Errorf("%s: the connection ended with %v, want %v", name, err, tc.want)
		}
	}
	// The payload of a refused write is skipped, so the next request is parsed correctly. Idle time
	// between requests does not count against RequestTimeout.
	time.Sleep(300 * time.Millisecond)
	if o := other.do(cmdWrite, 0, 1<<20, 100<<10, make([]byte, 100<<10)); o.errno != errnoNoSpace {
		t.Error("beyond the end:", o.errno)
	}
	if o := other.do(cmdRead, 0, 0, 1<<31-1, nil); o.errno != errnoOverflow {
		t.Error("2 GiB of read:", o.errno)
	}
	time.Sleep(300 * time.Millisecond)
	if o := other.do(cmdRead, 0, 4096, 4096, nil); o.errno != 0 {
		t.Error("read:", o.errno)
	}
}

// Goal: a client cannot avoid RequestTimeout by sending one byte at a time.
func TestServe_Trickle(t *testing.T) {
	s := serve(t, newDisk("disk", 1<<20), Options{RequestTimeout: 200 * time.Millisecond})
	for _, request := range [][]byte{
		request28(cmdWrite, 0, 1, 0, 4096),
		request28(cmdWrite, 0, 1, 0, 1<<20),
		request28(cmdWrite, 0, 1, 1<<20, 1<<20), // refused, so its payload is skipped
	} {
		c := s.dial(t)
		c.open("disk", true)
		c.send(request[:27])
		began := time.Now()
		for b := append(request[27:], make([]byte, 4000)...); len(s.ends) == 0; b = b[1:] {
			time.Sleep(20 * time.Millisecond)
			_, _ = c.nc.Write(b[:1]) // fails once the server has closed the connection
			if time.Since(began) > 10*time.Second {
				t.Fatal("the connection goes on")
			}
		}
		if err := s.end(t); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the connection ended with", err)
		}
	}
}

// Goal: a client that sends requests but reads no replies holds no more than its budget, and is
// eventually disconnected.
func TestServe_ClientDoesNotRead(t *testing.T) {
	d := newDisk("disk", 1<<20)
	clear(d.holes)
	var reads atomic.Int32
	d.before = func(_ context.Context, what string) error {
		if what == "read" {
			reads.Add(1)
		}
		return nil
	}
	s := serve(t, d, Options{MaxRequests: 8, MaxBytes: 3 << 20, ReplyTimeout: time.Second})
	c := s.dial(t)
	c.open("disk", true)
	conn := <-s.last
	var many []byte
	for i := range 1000 {
		many = append(many, request28(cmdRead, 0, uint64(i), 0, 1<<20)...)
	}
	c.send(many)
	most := int64(0)
	for ended := false; !ended; {
		select {
		case err := <-s.ends:
			if ended = true; !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("the connection ended with", err)
			}
		default:
			conn.budget.mu.Lock()
			most = max(most, conn.budget.bytes)
			conn.budget.mu.Unlock()
			time.Sleep(time.Millisecond)
		}
	}
	if most == 0 || most > 3<<20 {
		t.Errorf("%d bytes were held", most)
	}
	if n := reads.Load(); n > 8 {
		t.Errorf("%d reads were begun", n)
	}
}

// Goal: a request that is larger than the budget is served if no other is in flight, so it does not
// wait for ever.
func TestServe_RequestAboveRoom(t *testing.T) {
	d := newDisk("disk", 8<<20)
	c := serve(t, d, Options{MaxBytes: 1 << 20}).dial(t)
	c.open("disk", true)
	data := bytes.Repeat([]byte("0123456789abcdef"), 512<<10)
	if o := c.do(cmdWrite, 0, 0, len(data), data); o.errno != 0 || !d.holds(data) {
		t.Error("write of 8 MiB:", o.errno)
	}
	if o := c.do(cmdRead, 0, 0, len(data), nil); o.errno != 0 || !bytes.Equal(o.data, data) {
		t.Error("read of 8 MiB:", o.errno)
	}
}

// Goal: the server keeps reading from a client that sends all its requests before it reads a reply,
// even if every reply is an error.
func TestServe_WritesFirst(t *testing.T) {
	const requests = 20_000
	s := serve(t, newDisk("disk", 1<<20), Options{MaxRequests: 2 * requests, ReplyTimeout: 10 * time.Second})
	c := s.dial(t)
	c.open("disk", true)
	c.send(bytes.Repeat(request28(77, 0, 1, 0, 0), requests))
	c.receive(requests * errorBytes)
}

// Goal: clients that read no replies hold at most MaxTotalBytes together, plus one request each.
// Another client is still served, and all memory is released when they disconnect.
func TestServe_Total(t *testing.T) {
	d := newDisk("disk", 1<<20)
	clear(d.holes)
	const total, most = 4 << 20, 6
	server := serve(t, d, Options{MaxTotalBytes: total})
	var many []byte
	for i := range 100 {
		many = append(many, request28(cmdRead, 0, uint64(i), 0, 1<<20)...)
	}
	var greedy []*client
	var conn *Conn
	for range most {
		c := server.dial(t)
		c.open("disk", true)
		c.send(many)
		greedy = append(greedy, c)
		conn = <-server.last
	}
	all := &conn.server.sharedBudget
	for range 1000 { // until all wait
		if all.waiters.Load() == most {
			break
		}
		time.Sleep(time.Millisecond)
	}
	if n := all.bytes.Load(); all.waiters.Load() != most || n < total-budgetFor(1<<20) || n > total+most*budgetFor(1<<20) {
		t.Errorf("%d bytes are held, %d wait", n, all.waiters.Load())
	}
	other := server.dial(t)
	other.open("disk", true)
	if o := other.do(cmdRead, 0, 0, 1<<20, nil); o.errno != 0 {
		t.Error("read:", o.errno)
	}
	for _, c := range greedy[1:] {
		_ = c.nc.Close()
	}
	got := map[uint64]*outcome{}
	for len(got) < 100 { // the first client was only slow, and gets all its replies
		_, _, err := readReply(greedy[0].nc, func(uint64) command { return command{kind: cmdRead, length: 1 << 20} }, got)
		if err != nil {
			t.Fatal(err)
		}
	}
	_ = greedy[0].nc.Close()
	for range most {
		_ = server.end(t)
	}
	for range 1000 {
		if all.bytes.Load() == 0 {
			return
		}
		time.Sleep(time.Millisecond)
	}
	t.Errorf("%d bytes are held for nobody", all.bytes.Load())
}

// Goal: after Stop or DISC, the requests in flight are still answered. A context error or
// ErrNoReply closes the connection without a reply, because QEMU treats any error reply as a disk
// error.
func TestServe_Ends(t *testing.T) {
	for name, tc := range map[string]struct {
		end      func(c *client, conn *Conn, g *gate)
		answered bool
		want     error
	}{
		"stop":                      {func(_ *client, conn *Conn, g *gate) { conn.Stop(); conn.Stop(); g.leave <- nil }, true, nil},
		"goodbye":                   {func(c *client, _ *Conn, g *gate) { c.send(request28(cmdDisc, 0, 0, 0, 0)); g.leave <- nil }, true, nil},
		"no outcome":                {func(_ *client, _ *Conn, g *gate) { g.leave <- ErrNoReply }, false, ErrNoReply},
		"a time-out of the backend": {func(_ *client, _ *Conn, g *gate) { g.leave <- context.DeadlineExceeded }, false, context.DeadlineExceeded},
		"the client is killed":      {func(c *client, _ *Conn, _ *gate) { _ = c.nc.Close() }, false, io.EOF},
	} {
		d, g := newDisk("disk", 1<<20), newGate("write")
		d.before = g.before
		s := serve(t, d, Options{})
		c := s.dial(t)
		c.open("disk", true)
		conn := <-s.last
		c.send(request28(cmdWrite, 0, 1, 0, 4096), make([]byte, 4096))
		<-g.entered
		if conn.HungUp() {
			t.Error(name, ": the client is said to have hung up")
		}
		tc.end(c, conn, g)
		if tc.answered {
			if got := c.receive(16); binary.BigEndian.Uint64(got[8:]) != 1 {
				t.Errorf("%s: got %x", name, got)
			}
		}
		if tc.want != io.EOF {
			c.closed()
		}
		if err := s.end(t); !errors.Is(err, tc.want) {
			t.Errorf("%s: the connection ended with %v, want %v", name, err, tc.want)
		}
		if d.opened.Load() != 1 || d.closed.Load() != 1 {
			t.Errorf("%s: opened %d times, closed %d times", name, d.opened.Load(), d.closed.Load())
		}
	}
}

// Goal: after Stop no new request starts, even if it has already been received.
func TestServe_StopIsStrict(t *testing.T) {
	d, g := newDisk("disk", 1<<20), newGate("flush")
	d.before = g.before
	s := serve(t, d, Options{MaxRequests: 3})
	c := s.dial(t)
	c.open("disk", true)
	conn := <-s.last
	c.send(bytes.Repeat(request28(cmdFlush, 0, 1, 0, 0), 100))
	for range 3 {
		<-g.entered
	}
	conn.Stop()
	for range 3 {
		g.leave <- nil
	}
	c.receive(3 * simpleBytes)
	c.closed()
	if err := s.end(t); err != nil || d.flushes.Load() != 3 {
		t.Errorf("%d requests were begun, not 3; %v", d.flushes.Load(), err)
	}
}

// Goal: the server detects a client's disconnect while it waits for the budget, and so is not
// reading.
func TestServe_HungUpWhileFull(t *testing.T) {
	d, g := newDisk("disk", 1<<20), newGate("write")
	d.before = g.before
	s := serve(t, d, Options{MaxRequests: 1})
	c := s.dial(t)
	c.open("disk", true)
	conn := <-s.last
	for i := range 2 {
		c.send(request28(cmdWrite, 0, uint64(i), 0, 4096), make([]byte, 4096))
	}
	<-g.entered
	_ = c.nc.Close()
	if !conn.HungUp() {
		t.Error("the client has hung up, and nobody sees it")
	}
	if err := s.end(t); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Error("the connection ended with", err)
	}
}

// Goal: an idle connection uses little memory. The measurement includes the client.
func TestServe_IdleCost(t *testing.T) {
	const conns, most = 300, 48 << 10
	s := serve(t, newDisk("disk", 1<<20), Options{})
	use := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // a sync.Pool is emptied only by the second collection
		runtime.ReadMemStats(&m)
		return m.HeapAlloc + m.StackInuse
	}
	before := use()
	for range conns {
		c := s.dial(t)
		c.open("disk", true)
		c.do(cmdWrite, 0, 0, 64<<10, make([]byte, 64<<10))
	}
	if after := use(); after > before+conns*most {
		t.Errorf("%d bytes for each connection", (after-before)/conns)
	}
}

// Goal: a panic in the backend fails only that request.
func TestServe_Panic(t *testing.T) {
	d := newDisk("disk", 1<<20)
	d.before = func(_ context.Context, what string) error {
		if what == "zero" {
			panic("as the test wants it")
		}
		return nil
	}
	c := serve(t, d, Options{}).dial(t)
	c.open("disk", true)
	if o := c.do(cmdTrim, 0, 0, 4096, nil); o.errno != errnoIO {
		t.Error("trim:", o.errno)
	}
	if o := c.do(cmdRead, 0, 0, 4096, nil); o.errno != 0 {
		t.Error("read:", o.errno)
	}
}
