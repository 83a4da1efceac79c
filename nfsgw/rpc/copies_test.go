package rpc

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Goal: a retransmit of a call that is in flight on the same connection is neither executed nor
// counted. There is one reply, and the retransmits use no budget. Method: 400 retransmits arrive at
// once, with a limit of 4 calls in flight. Linux retransmits after 60 s, 180 s and so on
// (net/sunrpc/clnt.c).
func TestCopies_UnderWay(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{MaxRequests: 4}, svc.program())
	nc := dialRaw(t, addr)
	stuck := appendCall(nil, 1, testProgram, 3, procBlock, nil)
	for range 401 {
		send(t, nc, stuck)
	}
	send(t, nc, appendCall(nil, 2, testProgram, 3, procEcho, nil))
	expectReply(t, nc, 2)
	close(svc.release)
	expectReply(t, nc, 1)
	expectSilence(t, nc)
	waitFor(t, "nothing is held", func() bool {
		held, _ := s.local.budget.state()
		return held == 0 && s.local.budget.busy() == 0
	})
	if n := len(svc.entered); n != 1 {
		t.Errorf("the handler was run %d times", n)
	}
}

// expectSilence makes one more call, and fails if any other reply arrives before its reply.
func expectSilence(t *testing.T, nc net.Conn) {
	t.Helper()
	send(t, nc, appendCall(nil, 999, testProgram, 3, procEcho, nil))
	expectReply(t, nc, 999)
}

// Goal: a call that reuses an XID with other arguments, as after 2^32 calls, is a new call. So is
// the same call on another connection, and each reply goes to the connection of its call. (With
// nconnect=4, Linux keeps an NFSv3 call on one connection.)
func TestCopies_Others(t *testing.T) {
	svc := newTestService()
	_, addr := startServer(t, Options{}, svc.program())
	nc := dialRaw(t, addr)
	stuck := appendCall(nil, 1, testProgram, 3, procBlock, nil)
	send(t, nc, stuck)
	send(t, nc, append(appendCall(nil, 1, testProgram, 3, procBlock, nil), 0, 0, 0, 9))
	others := []net.Conn{dialRaw(t, addr), dialRaw(t, addr), dialRaw(t, addr)}
	for _, other := range others {
		send(t, other, stuck)
	}
	for range 5 {
		<-svc.entered
	}
	close(svc.release)
	for _, one := range append(others, nc, nc) {
		expectReply(t, one, 1)
	}
}

// Goal: a retransmit that is read after the reply to the original is still dropped, for as long as
// it may have been in transit. A call that was answered quickly has no retransmits, so its XID may
// be reused immediately. Method: the test advances Server.seconds.
func TestCopies_Late(t *testing.T) {
	svc := newTestService()
	s, addr := startServer(t, Options{}, svc.program())
	nc := dialRaw(t, addr)
	quick := appendCall(nil, 7, testProgram, 3, procEcho, nil)
	for range 2 {
		send(t, nc, quick)
		expectReply(t, nc, 7)
	}
	stuck := appendCall(nil, 1, testProgram, 3, procBlock, nil)
	send(t, nc, stuck)
	<-svc.entered
	s.seconds.Add(longSeconds)
	close(svc.release)
	expectReply(t, nc, 1)
	send(t, nc, stuck)
	expectSilence(t, nc)
	s.mu.Lock()
	for c := range s.conns {
		c.expireAnswered(s.seconds.Add(answeredSeconds), true) // the reader was blocked, so retransmits may still arrive
		c.expireAnswered(s.seconds.Add(answeredSeconds), false)
	}
	s.mu.Unlock()
	send(t, nc, stuck)
	expectSilence(t, nc)
	s.mu.Lock()
	for c := range s.conns {
		c.expireAnswered(s.seconds.Add(1), false)
	}
	s.mu.Unlock()
	send(t, nc, stuck)
	expectReply(t, nc, 1)
}

// Goal: a call whose handler returns NoReply is finished, so its next retransmit is executed.
func TestCopies_NoReply(t *testing.T) {
	var runs atomic.Int32
	s, addr := startServer(t, Options{}, Program{Number: testProgram, Low: 3, High: 3, Handle: func(_ context.Context, c *Call, _ *Reply) AcceptStat {
		if runs.Add(1) < 3 {
			return NoReply
		}
		return Success
	}})
	nc := dialRaw(t, addr)
	for i := range int32(3) {
		send(t, nc, appendCall(nil, 1, testProgram, 3, procEcho, nil))
		waitFor(t, "the call, and its end", func() bool { return runs.Load() == i+1 && s.local.budget.busy() == 0 })
	}
	expectReply(t, nc, 1)
}

// Goal: while a call pauses its connection, no further call of that connection starts, even within
// the limits. Other connections continue. A client that disconnects during the pause is detected.
func TestPause(t *testing.T) {
	const procPause = 1
	release := make(chan struct{})
	s, addr := startServer(t, Options{}, Program{Number: testProgram, Low: 3, High: 3, Handle: func(ctx context.Context, c *Call, _ *Reply) AcceptStat {
		if c.Proc == procPause {
			c.Pause()
			c.Pause() // a second Pause has no effect
			c.Hold(false)
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return Success
	}})
	paused, leaving := dialRaw(t, addr), dialRaw(t, addr)
	for i, nc := range []net.Conn{paused, leaving} {
		send(t, nc, appendCall(nil, 1, testProgram, 3, procPause, nil))
		waitFor(t, "the pause", func() bool { return s.pauses() == i+1 })
		send(t, nc, appendCall(nil, 2, testProgram, 3, 9, nil))
		if nc == paused {
			_ = nc.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
			if _, err := readReply(nc); err == nil {
				t.Error("a call beside one that pauses the connection is answered")
			}
			_ = nc.SetReadDeadline(time.Time{})
		}
	}
	send(t, dialRaw(t, addr), appendCall(nil, 3, testProgram, 3, 9, nil))
	_ = leaving.Close()
	waitFor(t, "the end of the client that left", func() bool { return s.connections() == 2 })
	close(release)
	expectReply(t, paused, 1)
	expectReply(t, paused, 2)
}

// pauses returns the number of pauses on all connections.
func (s *Server) pauses() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.budget.mu.Lock()
		n += c.budget.pauses
		c.budget.mu.Unlock()
	}
	return n
}

// Goal: the checksum depends on the procedure, and on the length and start of the arguments. Its
// value is the same in every release, because a retransmit may reach another release.
func TestCall_Sum(t *testing.T) {
	sum := func(proc uint32, args string) uint32 { return (&Call{Proc: proc, Args: []byte(args)}).sum() }
	long := strings.Repeat("a", 300)
	for _, other := range []uint32{sum(8, "args"), sum(7, "argt"), sum(7, "args\x00")} {
		if other == sum(7, "args") {
			t.Error("two calls with one sum")
		}
	}
	if sum(7, long) == sum(7, long+"a") {
		t.Error("the length does not count")
	}
	if got := sum(7, "args"); got != 0xc79ce0fb {
		t.Errorf("the sum is %#x", got)
	}
}
