package rpc

import (
	"net/netip"
	"sync"
	"time"
)

// The server's memory and connections are partitioned, so that a client that exhausts its own part
// does not affect the other parts:
//
//	                        loopback clients   other hosts   one of them
//	connections                    all             1/2       1/8 at most, see allowance
//	requests in flight             3/8             1/8       see allowance   of MaxTotalBytes
//	requests on hold               3/8             1/8
//
// A node's own guests connect over loopback, so no remote host can block them.
const (
	localEighths  = 3
	othersEighths = 1
)

// side holds the limits of one class of clients: either the loopback clients, or all remote hosts.
type side struct {
	budget   *budget // for requests in flight
	maxConns int
	conns    int // guarded by Server.mu

	maxHeldBytes int64 // the memory limit for requests on hold

	mu        sync.Mutex // guards heldBytes and the heldRequests of the side's connections
	heldBytes int64
}

func newSide(opt *Options, eighths int64, maxConns int) *side {
	part := opt.MaxTotalBytes * eighths / 8
	return &side{budget: newBudget(part, 1<<30), maxConns: maxConns, maxHeldBytes: part}
}

// allowance returns the limit for one remote host. most is the limit for all remote hosts together,
// and taken is their current use, including this host's.
//
// A host may use as much as remains free of three quarters of most. It therefore gets at most half
// of those three quarters, and always leaves as much free as it takes. The last quarter is kept for
// hosts that use little: the limit is never below 1/32 of most.
func allowance(taken, most int64) int64 { return max(most*3/4-taken, most/32) }

// share holds the resources that one remote host uses on all its connections.
type share struct {
	budget *budget
	conns  int // guarded by Server.mu
}

// shareKey identifies the host of an address. For IPv6 it returns the /64 prefix, because a host
// can usually use every address in it.
func shareKey(addr netip.Addr) netip.Addr {
	if addr.Is6() {
		if p, err := addr.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return addr
}

// enter counts a new connection from remote, and returns its side and its share. ok is false if a
// connection limit is reached. The caller holds s.mu.
func (s *Server) enter(remote netip.AddrPort, unprivileged bool) (at *side, sh *share, ok bool) {
	at = s.local
	addr := remote.Addr()
	if addr.IsValid() && !addr.IsLoopback() {
		at = s.others
		if sh = s.shares[shareKey(addr)]; sh == nil {
			sh = &share{budget: newBudget(0, 1<<30)}
			sh.budget.parent = s.others.budget
		}
	}
	eighth := max(1, s.opt.MaxConns/8)
	if len(s.conns) >= s.opt.MaxConns || at.conns >= at.maxConns ||
		unprivileged && s.unprivileged >= eighth ||
		sh != nil && sh.conns >= min(eighth, max(1, int(allowance(int64(at.conns), int64(at.maxConns))))) {
		return nil, nil, false
	}
	at.conns++
	if unprivileged {
		s.unprivileged++
	}
	if sh != nil {
		sh.conns++
		s.shares[shareKey(addr)] = sh
	}
	return at, sh, true
}

// leave undoes enter, once the connection has no request in flight. The caller holds s.mu.
func (s *Server) leave(c *conn) {
	c.side.conns--
	if c.unprivileged {
		s.unprivileged--
	}
	if c.share != nil {
		if c.share.conns--; c.share.conns == 0 {
			delete(s.shares, shareKey(c.remote.Addr()))
		}
	}
}

// These constants limit the requests on hold (see Call.Hold), together with side.maxHeldBytes.
const (
	heldPerRequest    = 4       // a connection may have this many times MaxRequests on hold
	heldOverheadBytes = 8 << 10 // a call's memory apart from its buffers, mostly its goroutine's stack
)

// heldPeerTimeout is the peer timeout for a remote host's connection while it has calls on hold.
// The client may have moved to another node, by means of a floating IP address. The calls that
// still wait here must not overwrite the changes that it makes there.
const heldPeerTimeout = 5 * time.Second

// Fresh reports whether the call arrived on a connection that a remote host opened recently. Such a
// call may be a retransmit of a call that still waits on another node, where the host's previous
// connection has not timed out yet.
func (c *Call) Fresh() bool {
	r := c.request
	return r != nil && r.conn.share != nil && time.Since(r.conn.opened) < 2*heldPeerTimeout
}

// Hold puts a call that may wait for a long time on hold, where it no longer counts against the
// budgets. The connection then continues to be read, so that a client whose calls for one volume
// block can still use the others. Hold reports whether the call is on hold, by this or an earlier
// Hold. Only the call's handler may call it.
//
// Calls on hold are limited too: in number for each connection, and in bytes for each side.
// droppable means that the call could be aborted instead. Such calls may use only half of these
// limits, which leaves space for the calls that cannot be aborted.
func (c *Call) Hold(droppable bool) bool {
	r := c.request
	if r == nil || r.conn.side == nil { // calls over UDP have no budget
		return false
	}
	if !r.held {
		r.held = r.conn.hold(r.bytes, droppable)
	}
	return r.held
}

// hold moves a request of the given size from the budgets to the requests on hold. It returns false
// if their limits are reached.
func (c *conn) hold(bytes int64, droppable bool) bool {
	requests, most := heldPerRequest*c.server.opt.MaxRequests, c.side.maxHeldBytes
	if droppable {
		requests, most = requests/2, most/2
	}
	c.side.mu.Lock()
	ok := c.heldRequests < requests && c.side.heldBytes+bytes+heldOverheadBytes <= most
	if ok {
		if c.heldRequests++; c.heldRequests == 1 && c.share != nil {
			setPeerTimeout(c.nc, heldPeerTimeout)
		}
		c.side.heldBytes += bytes + heldOverheadBytes
	}
	c.side.mu.Unlock()
	if ok {
		c.release(bytes, 1)
	}
	return ok
}

// Pause stops the call's connection from starting further requests until the call has ended. It is
// meant for a client whose further calls would all wait for the same thing. Only the call's handler
// may call it.
func (c *Call) Pause() {
	if r := c.request; r != nil && r.conn.side != nil && !r.pauses {
		r.pauses = true
		r.conn.budget.pause(1)
	}
}

// finish releases the resources of an answered request.
func (c *conn) finish(bytes int64, held, pauses bool) {
	if pauses {
		c.budget.pause(-1)
	}
	if !held {
		c.release(bytes, 1)
		return
	}
	c.side.mu.Lock()
	if c.heldRequests--; c.heldRequests == 0 && c.share != nil {
		setPeerTimeout(c.nc, c.server.opt.WriteTimeout)
	}
	c.side.heldBytes -= bytes + heldOverheadBytes
	c.side.mu.Unlock()
}
