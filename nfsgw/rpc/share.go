package rpc

import (
	"net/netip"
	"sync"
	"time"
)

// The server's memory and connections are divided, so that whoever uses up a part has used up
// nobody else's:
//
//	                        loopback clients   other hosts   one of them
//	connections                    all             1/2       1/8 at most, see allowance
//	requests in flight             3/8             1/8       see allowance   of MaxTotalBytes
//	requests on hold               3/8             1/8
//
// A node's own guests are behind its loopback; no other host can hold them up.
const (
	localEighths  = 3
	othersEighths = 1
)

// side is one of the two kinds of clients.
type side struct {
	budget   *budget // of requests in flight
	maxConns int
	conns    int // guarded by Server.mu

	maxHeldBytes int64 // of requests on hold

	mu        sync.Mutex // guards heldBytes and the heldRequests of the side's connections
	heldBytes int64
}

func newSide(opt *Options, eighths int64, maxConns int) *side {
	part := opt.MaxTotalBytes * eighths / 8
	return &side{budget: newBudget(part, 1<<30), maxConns: maxConns, maxHeldBytes: part}
}

// allowance is how much of most, which is for all other hosts, one of them may have when taken of it is taken. As much as
// is left of three quarters: so one host gets half of these at most, and whoever takes all it can leaves the next one as
// much. The last quarter is for hosts that have little, a 32nd.
func allowance(taken, most int64) int64 { return max(most*3/4-taken, most/32) }

// share is what one host other than this one has, over all its connections.
type share struct {
	budget *budget
	conns  int // guarded by Server.mu
}

// shareKey is the host that an address belongs to: a host with IPv6 usually has all addresses of
// a /64.
func shareKey(addr netip.Addr) netip.Addr {
	if addr.Is6() {
		if p, err := addr.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return addr
}

// enter counts a new connection from remote and returns where it belongs; ok is false when there
// are too many. s.mu is held.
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

// leave undoes enter, when nothing of the connection is in flight. s.mu is held.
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

// What may be on hold (Call.Hold), beside its bytes.
const (
	heldPerRequest    = 4       // times MaxRequests, for each connection
	heldOverheadBytes = 8 << 10 // that a call takes beside its buffers: its goroutine's stack, mostly
)

// heldPeerTimeout is for how long another host may acknowledge nothing while calls of its connection are on hold. It may have gone to
// another node, with an address that moves between nodes: what it asks for there must not be undone by what still waits here.
const heldPeerTimeout = 5 * time.Second

// Fresh reports whether the call came over a connection that another host has just opened: it may be a copy of one that waits at
// another node, where the host's earlier connection has not ended yet.
func (c *Call) Fresh() bool {
	r := c.request
	return r != nil && r.conn.share != nil && time.Since(r.conn.opened) < 2*heldPeerTimeout
}

// Hold takes the call out of its connection's limits, because it waits for what may be long in
// coming: the connection then reads on, so that a client whose calls for one thing hang can still
// make others. It reports whether the call is out of them, now or since an earlier Hold. What may
// be on hold is bounded too: in number for each connection, and in bytes for all
// clients of a side. Calls that could be ended instead (droppable) get half of that, so that
// there is space for those that cannot. Only the call's handler may ask.
func (c *Call) Hold(droppable bool) bool {
	r := c.request
	if r == nil || r.conn.side == nil { // a datagram's: they have no limits of their own
		return false
	}
	if !r.held {
		r.held = r.conn.hold(r.bytes, droppable)
	}
	return r.held
}

// hold moves a request with so many bytes from the budgets to what is on hold, if there is space.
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

// Pause has nothing more read from the call's connection until the call has ended: for a client that could only ask for more of
// what this call waits for. Only the call's handler may ask.
func (c *Call) Pause() {
	if r := c.request; r != nil && r.conn.side != nil && !r.pauses {
		r.pauses = true
		r.conn.budget.pause(1)
	}
}

// finish gives back what an answered request had.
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
