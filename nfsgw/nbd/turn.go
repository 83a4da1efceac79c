package nbd

import (
	"errors"
	"time"

	"trinas/nfsgw/turn"
)

// A request has a goroutine of its own, so that one that hangs holds up no other. But a client that sends one after the other is served
// by the goroutine that reads (nfsgw/turn). A 4 KiB read then takes a fifth less processor time, its client's included.

// backlogCheckAfter: who is held up for less than this does not matter, and looking is a system call.
const backlogCheckAfter = 50 * time.Microsecond

// errTurnPassed says that another goroutine reads the connection.
var errTurnPassed = errors.New("another goroutine reads on")

func (c *Conn) initTurn() {
	c.turn.Init(c.nc, turn.Patience, func() {
		c.serialRequests = 0
		c.readLoop()
	})
}

// shouldServeInline reports whether the request that has just been read is to be served by the reader.
func (c *Conn) shouldServeInline() bool {
	if !c.turn.CanLook() || c.in.buffered() > 0 || c.working.Load() > 0 {
		c.serialRequests = 0
		return false
	}
	c.serialRequests++
	return c.serialRequests > turn.Alone
}

// serveInline serves r. False: it took long, and another goroutine reads on.
func (c *Conn) serveInline(r *request) bool {
	c.working.Add(1)
	token, began := c.turn.BeginInline(), time.Now()
	r.execute()
	if time.Since(began) > backlogCheckAfter {
		if !c.turn.EndInline(token) {
			c.send(r)
			return false
		}
		// Whether others were held up is seen before the reply, to which the client may have an
		// answer at once.
		if c.turn.HasMore() {
			c.serialRequests = 0
		}
		token = c.turn.BeginInline()
	}
	c.send(r) // a client that takes no replies may send requests all the same
	return c.turn.EndInline(token)
}
