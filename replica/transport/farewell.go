package transport

import "io"

// maxFarewellBytes bounds what follows a hello that says notMember, up to the end of the connection. Versions before send nothing there, and
// read nothing.
const maxFarewellBytes = 4 << 10

// refuseNonMember tells a node that it is no peer, and what the handler has to say to it.
func (t *Transport) refuseNonMember(c *conn) {
	b := t.encodeHello(c, c.lane, notMember)
	if d, ok := t.opt.Handler.(RemovalHandler); ok {
		b = append(b, d.Farewell(c.node)...)
	}
	if _, err := c.tls.Write(b); err == nil {
		_ = c.tls.CloseWrite() // who was turned away asks again if this is lost
	}
}

// readFarewell returns the handler what a node says that has turned this one away.
func (t *Transport) readFarewell(c *conn) {
	d, ok := t.opt.Handler.(RemovalHandler)
	if !ok {
		return
	}
	if b, err := io.ReadAll(io.LimitReader(c.in, maxFarewellBytes)); err == nil && len(b) > 0 {
		d.Dismissed(c.node, b)
	}
}
