package transport

import "io"

// maxFarewellBytes limits the farewell message. It follows a hello with the status notMember, and
// extends to the end of the connection. Older releases neither send nor read it.
const maxFarewellBytes = 4 << 10

// refuseNonMember tells a node that it is not a member, and sends it the handler's farewell
// message.
func (t *Transport) refuseNonMember(c *conn) {
	b := t.encodeHello(c, c.lane, notMember)
	if d, ok := t.opt.Handler.(RemovalHandler); ok {
		b = append(b, d.Farewell(c.node)...)
	}
	if _, err := c.tls.Write(b); err == nil {
		_ = c.tls.CloseWrite() // if this is lost, the refused node dials again
	}
}

// readFarewell reads the farewell message of a node that has refused this one, and passes it to the
// handler.
func (t *Transport) readFarewell(c *conn) {
	d, ok := t.opt.Handler.(RemovalHandler)
	if !ok {
		return
	}
	if b, err := io.ReadAll(io.LimitReader(c.in, maxFarewellBytes)); err == nil && len(b) > 0 {
		d.Dismissed(c.node, b)
	}
}
