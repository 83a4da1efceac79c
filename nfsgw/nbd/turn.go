package nbd

import (
	"errors"
	"time"

	"trinas/nfsgw/turn"
)

// A request has a goroutine of its own, so that one that hangs holds up no other. But a client that sends one after the other is served
// by the goroutine that reads (nfsgw/turn). A 4 KiB read then takes a fifth less processor time, its client's included.

// lookAfter: who is held up for less than this does not matter, and looking is a system call.
const lookAfter = 50 * time.Microsecond

// errPassed says that another goroutine reads the connection.
var errPassed = errors.New("another goroutine reads on")

func (c *Conn) initTurn() {
	c.turn.Init(c.nc, turn.Patience, func() {
		c.alone = 0
		c.readOn()
	})
}

// isAlone reports whether the request that has just been read is to be served by the reader.
func (c *Conn) isAlone() bool {
	if !c.turn.CanLook() || c.in.buffered() > 0 || c.working.Load() > 0 {
		c.alone = 0
		return false
	}
	c.alone++
	return c.alone > turn.Alone
}

// serveAlone serves r. False: it took long, and another goroutine reads on.
func (c *Conn) serveAlone(r *request) bool {
	c.working.Add(1)
	risk, began := c.turn.BeginInline(), time.Now()
	r.execute()
	if time.Since(began) > lookAfter {
		if !c.turn.EndInline(risk) {
			c.send(r)
			return false
		}
		// Whether others were held up is seen before the reply, to which the client may have an
		// answer at once.
		if c.turn.HasMore() {
			c.alone = 0
		}
		risk = c.turn.BeginInline()
	}
	c.send(r) // a client that takes no replies may send requests all the same
	return c.turn.EndInline(risk)
}
