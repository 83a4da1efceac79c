package rpc

import (
	"golang.org/x/sys/unix"

	"trinas/nfsgw/turn"
)

// If a client sends one request at a time, the goroutine that reads its connection also serves the
// request (nfsgw/turn). Once two requests arrive together, each gets its own goroutine, until
// enough have arrived alone again.
//
// Serving inline saves an eighth of the CPU time of a 4 KiB WRITE at queue depth 1. On a busy
// machine it makes READs at that depth a fifth slower, because a single thread sleeps and wakes
// where two threads would alternate.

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

// quickAck acknowledges received data immediately, so that the client sends its next requests.
// QEMU's NFS client (libnfs) leaves Nagle's algorithm on (RFC 896). If it submits several requests
// together, only the first is sent, and the others wait for its acknowledgement. Linux would delay
// that until the reply, or for 40 ms.
func quickAck(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1) }

// shouldServeInline reports whether the reader should serve the request that it has just read. The
// budget must already count that request as running.
func (c *conn) shouldServeInline() bool {
	if !c.turn.CanLook() || c.in.to > c.in.from { // the next request is already buffered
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

// serveInline serves r in the reading goroutine. It returns false if the turn has passed to another
// goroutine in the meantime.
func (c *conn) serveInline(r *request) bool {
	began := c.turn.BeginInline()
	r.prepare()
	if !c.turn.EndInline(began) {
		c.send(r)
		return false
	}
	if c.turn.HasMore() {
		c.serialRequests = 0 // this request has delayed another one
	}
	// Sending may block too, and a client that reads no replies may still send requests.
	began = c.turn.BeginInline()
	c.send(r)
	return c.turn.EndInline(began)
}
