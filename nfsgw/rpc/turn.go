package rpc

import (
	"golang.org/x/sys/unix"

	"trinas/nfsgw/turn"
)

// If a client sends one request at a time, the goroutine that reads its connection also serves the
// request (nfsgw/turn). Once two requests arrive together, each gets its own goroutine, until
// enough have arrived alone again.
//
// That saves an eighth of the processor time of a lone 4 KiB WRITE. On a busy machine it makes lone
// READs slower by a fifth, because one thread sleeps and wakes where two would take turns.

func (c *conn) initTurn() {
	s := c.server
	limit := s.opt.MaxRecordBytes
	if c.unprivileged {
		limit = min(limit, unprivilegedRecordBytes)
	}
	c.in = recordReader{
		conn: c.nc, chunk: make([]byte, chunkBytes), limit: limit, pools: s.pools,
		reserve: c.reserve, deadline: c.setReadDeadline, timeout: s.opt.RecordTimeout,
	}
	c.turn.Init(c.nc, s.opt.turnPatience, func() {
		c.serialRequests = 0
		c.readLoop()
	})
}

// quickAck has the client's next requests sent. QEMU's client (libnfs) leaves Nagle's algorithm on (RFC 896): of requests that it sends together
// the first one leaves alone, and the others wait until that is acknowledged, which Linux would do with the reply, or after 40 ms.
func quickAck(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1) }

// shouldServeInline reports whether the request that has just been read, and counted, is served by who has the turn.
func (c *conn) shouldServeInline() bool {
	if !c.turn.CanLook() || c.in.to > c.in.from { // the next one is here already
		c.serialRequests = 0
		return false
	}
	if c.budget.busy() > 1 {
		c.serialRequests = 0
	} else if c.serialRequests++; c.serialRequests > turn.Alone {
		return true
	}
	_ = c.turn.Control(quickAck)
	return false
}

// serveInline serves r. False: the turn has passed meanwhile.
func (c *conn) serveInline(r *request) bool {
	began := c.turn.BeginInline()
	r.prepare()
	if !c.turn.EndInline(began) {
		c.send(r)
		return false
	}
	if c.turn.HasMore() {
		c.serialRequests = 0 // it has held up another one
	}
	began = c.turn.BeginInline() // a client that takes no replies may send requests all the same
	c.send(r)
	return c.turn.EndInline(began)
}
