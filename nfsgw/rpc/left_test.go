package rpc

import (
	"context"
	"testing"
)

// Goal: a call whose connection closed before the reply keeps its original port when it is
// retransmitted from other ports, any number of times. Other calls do not get that port, and the
// record expires. Method: the handler reports Call.Port.
func TestLeft(t *testing.T) {
	ports := make(chan uint16, 10)
	s, addr := startServer(t, Options{}, Program{Number: testProgram, Low: 3, High: 3, Handle: func(ctx context.Context, c *Call, _ *Reply) AcceptStat {
		ports <- c.Port
		if c.Proc == procBlock {
			<-ctx.Done()
		}
		return Success
	}})
	stuck := appendCall(nil, 1, testProgram, 3, procBlock, nil)
	first := uint16(0)
	for i := range 3 {
		nc := dialRaw(t, addr)
		send(t, nc, stuck)
		if port := <-ports; i == 0 {
			first = port
		} else if port != first {
			t.Errorf("copy %d counts as from port %d, want %d", i, port, first)
		}
		_ = nc.Close()
		waitFor(t, "the end of the connection", func() bool { return s.connections() == 0 })
	}
	nc := dialRaw(t, addr)
	for _, xid := range []uint32{2, 3} {
		send(t, nc, appendCall(nil, xid, testProgram, 3, procEcho, nil))
		if port := <-ports; port == first {
			t.Error("another call counts as from the first port")
		}
		expectReply(t, nc, xid)
	}
	s.orphans.forget(s.seconds.Load() + orphanSeconds + 1)
	if n := s.orphans.number.Load(); n != 0 {
		t.Errorf("%d calls are remembered for ever", n)
	}
}
