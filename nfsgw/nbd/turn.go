package nbd

import (
	"errors"
	"time"

	"trinas/nfsgw/turn"
)

// Normally each request runs in its own goroutine, so that a blocked request delays no other. If a
// client sends one request at a time, the reading goroutine serves it inline instead (see
// nfsgw/turn). A 4 KiB read then takes a fifth less CPU time, including the client's.

// backlogCheckAfter is how long an inline request must take before the socket is checked for
// requests that it has delayed. A shorter delay does not matter, and the check costs a system call.
const backlogCheckAfter = 50 * time.Microsecond

// errTurnPassed means that another goroutine has taken over reading the connection.
var errTurnPassed = errors.New("another goroutine reads on")

func (c *Conn) initTurn() {
	c.turn.Init(c.nc, turn.Patience, func() {
		c.serialRequests = 0
		c.readLoop()
	})
}

// shouldServeInline reports whether the reader should serve the request that it has just read.
func (c *Conn) shouldServeInline() bool {
	if !c.turn.CanLook() || c.in.buffered() > 0 || c.working.Load() > 0 {
		c.serialRequests = 0
		return false
	}
	c.serialRequests++
	return c.serialRequests > turn.Alone
}

// serveInline serves r in the reading goroutine. It returns false if r took so long that the turn
// has passed to another goroutine.
func (c *Conn) serveInline(r *request) bool {
	c.working.Add(1)
	token, began := c.turn.BeginInline(), time.Now()
	r.execute()
	if time.Since(began) > backlogCheckAfter {
		if !c.turn.EndInline(token) {
			c.send(r)
			return false
		}
		// Check for delayed requests before sending the reply, because the client may react to the
		// reply with a new request immediately.
		if c.turn.HasMore() {
			c.serialRequests = 0
		}
		token = c.turn.BeginInline()
	}
	c.send(r) // may block, and a client that reads no replies may still send requests
	return c.turn.EndInline(token)
}
