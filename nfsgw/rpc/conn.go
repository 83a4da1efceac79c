package rpc

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"trinas/nfsgw/internal/workers"
	"trinas/nfsgw/turn"
)

// conn is one client's connection. It is owned by the goroutine that currently reads it (see
// turn.go). That goroutine serves each request inline, or passes it to a worker. At the end it
// waits for all requests and closes the connection.
type conn struct {
	server       *Server
	nc           net.Conn
	remote       netip.AddrPort
	unprivileged bool // the source port is 1024 or above, and Options.PrivilegedPorts is set
	opened       time.Time

	// ctx is cancelled when the connection closes. It is stored here because all requests of the
	// connection use it unchanged.
	ctx    context.Context
	cancel context.CancelFunc

	budget *budget
	side   *side     // nil for datagrams
	share  *share    // nil for loopback clients
	outer  []*budget // the budgets of share and side, in the order of reservation

	heldRequests int // see Call.Hold; guarded by side.mu

	waiting        atomic.Bool // the reader waits for a budget, and would miss a disconnect
	stopped        atomic.Bool // no further request is read
	gone           atomic.Bool // the connection is closed, and replies are discarded
	requests       sync.WaitGroup
	turn           turn.Turn
	workers        workers.Pool
	in             recordReader // used only by the goroutine that holds the turn
	serialRequests int          // consecutive requests that arrived one at a time; owned by the reader
	retransmits    retransmits

	deadlineMu sync.Mutex // serializes stopReading and setReadDeadline

	mu       sync.Mutex
	replies  []*request  // queued for sending, in the order in which they finished
	spare    []*request  // the previous replies slice, kept for reuse
	writing  bool        // a goroutine is in flush
	vector   [][]byte    // owned by flush: the buffers for one system call
	unsent   net.Buffers // owned by flush: the unwritten part of vector
	deadline time.Time   // owned by flush: the current write deadline
}

// request is the server's state for one call. Requests are pooled.
type request struct {
	Call
	Reply
	conn    *conn
	program *Program // nil if the reply needs no handler
	in      *buffer
	next    *request // the next request in the same bucket of retransmits.inFlight
	arrived uint32   // the time of arrival, in Server.seconds

	bytes int64 // the memory that it has reserved
	// held is true if the request is on hold. Its bytes then count against the limit for requests
	// on hold, and not against the budgets. The handler owns the field until the reply is queued.
	held       bool
	pauses     bool   // the connection is paused until this request ends
	unanswered bool   // its handler returned NoReply
	run        func() // serve, bound once so that starting a goroutine does not allocate
}

func newConn(s *Server, nc net.Conn, remote netip.AddrPort, unprivileged bool,
	ctx context.Context, cancel context.CancelFunc) *conn {
	return &conn{
		server: s, nc: nc, remote: remote, unprivileged: unprivileged, opened: time.Now(), ctx: ctx, cancel: cancel,
		budget: newBudget(s.opt.MaxConnBytes, s.opt.MaxRequests),
	}
}

// setLimits assigns the side and the share whose limits apply to the connection. It must be called
// before readLoop.
func (c *conn) setLimits(at *side, sh *share) {
	c.side, c.share = at, sh
	if sh != nil {
		c.outer = append(c.outer, sh.budget)
	}
	c.outer = append(c.outer, at.budget)
}

// readLoop reads and serves requests until the client disconnects or violates the protocol, the
// server stops, or the turn passes to another goroutine. The last goroutine that holds the turn
// closes the connection and waits for its requests.
func (c *conn) readLoop() {
	if err := c.read(); err != errTurnPassed {
		c.workers.Release()
		c.end(err)
	}
}

// end closes the connection after reading has stopped with err, and waits for its requests.
func (c *conn) end(err error) {
	log := c.server.opt.Log
	switch {
	case c.stopped.Load(): // on shutdown, requests in flight are still answered
		c.requests.Wait()
	case err == io.EOF || errors.Is(err, net.ErrClosed):
	case errors.Is(err, ErrRecordTooLong) || errors.Is(err, errNoCall):
		log.Warn("connection closed: not RPC, or a request above the limit; is this an NFS client?",
			"event", "nfs-garbage", "client", c.remote.String(), "error", err)
	default:
		log.Debug("connection lost", "client", c.remote.String(), "error", err)
	}
	c.close()
	c.requests.Wait()
	c.server.forget(c)
}

// close closes the connection immediately. Any goroutine may call it, more than once.
func (c *conn) close() {
	if !c.gone.Swap(true) {
		c.recordOrphans()
	}
	c.stopped.Store(true)
	c.cancel()
	_ = c.nc.Close()
	c.wake()
}

// wake makes a reader that waits for a budget check whether it must stop.
func (c *conn) wake() {
	c.budget.wake()
	for _, b := range c.outer {
		b.wake()
	}
}

// stopReading stops the reader. Requests that have already started are still answered.
func (c *conn) stopReading() {
	c.deadlineMu.Lock()
	c.stopped.Store(true)
	_ = c.nc.SetReadDeadline(time.Unix(1, 0))
	c.deadlineMu.Unlock()
	c.budget.wake()
}

// setReadDeadline sets the deadline for the record reader. It has no effect after stopReading.
func (c *conn) setReadDeadline(t time.Time) {
	c.deadlineMu.Lock()
	if !c.stopped.Load() {
		_ = c.nc.SetReadDeadline(t)
	}
	c.deadlineMu.Unlock()
}

// errNoCall says that a record is not an RPC call.
var errNoCall = errors.New("record is no RPC call")

// errTurnPassed means that another goroutine has taken over reading the connection.
var errTurnPassed = errors.New("the turn has passed")

// read reads records from the connection and serves their requests. The caller must hold the turn.
func (c *conn) read() error {
	s := c.server
	for !c.stopped.Load() {
		buf, n, size, err := c.in.next()
		if err != nil {
			c.release(int64(size), 0)
			return err
		}
		// Every request is charged for the smallest reply buffer, so that an error reply never has
		// to wait for memory.
		c.charge(smallBytes)
		r := s.newRequest(c, buf, n, int64(size)+smallBytes)
		more, isCall := c.open(r)
		switch {
		case !isCall:
			c.drop(r)
			return errNoCall
		case !c.list(r):
			c.drop(r)
			continue
		case !c.start(more):
			c.unlist(r)
			c.drop(r)
			return errStopped
		}
		r.bytes += more
		c.requests.Add(1)
		switch {
		case r.program == nil:
			c.send(r)
		case !c.shouldServeInline():
			c.workers.Go(r.run)
		case !c.serveInline(r):
			return errTurnPassed
		}
	}
	return errStopped
}

// drop frees a request that was never started, and releases its memory.
func (c *conn) drop(r *request) {
	bytes := r.bytes // after free, another connection may reuse r
	c.server.free(r)
	c.release(bytes, 0)
}

// reserve waits until the budgets have n bytes for a record.
func (c *conn) reserve(n int) bool {
	c.waiting.Store(true)
	defer c.waiting.Store(false)
	if !c.budget.reserve(int64(n), &c.stopped) {
		return false
	}
	for i, b := range c.outer {
		if !b.reserve(int64(n), &c.stopped) {
			c.releaseFirst(i, int64(n), 0)
			return false
		}
	}
	return true
}

// charge adds n bytes to the budgets without waiting, even above their limits.
func (c *conn) charge(n int64) { c.release(-n, 0) }

// start waits until all budgets allow one more running request, with n more bytes.
func (c *conn) start(n int64) bool {
	c.waiting.Store(true)
	defer c.waiting.Store(false)
	if !c.budget.start(n, &c.stopped) {
		return false
	}
	for i, b := range c.outer {
		if !b.start(n, &c.stopped) {
			c.releaseFirst(i, n, 1)
			return false
		}
	}
	return true
}

// release frees n bytes in all budgets, and lowers their number of running requests by runs.
func (c *conn) release(n int64, runs int) { c.releaseFirst(len(c.outer), n, runs) }

// releaseFirst is like release, but affects only the connection's own budget and c.outer[:outer].
func (c *conn) releaseFirst(outer int, n int64, runs int) {
	c.budget.release(n, runs)
	for _, b := range c.outer[:outer] {
		b.release(n, runs)
	}
}

// newRequest makes the request for the record in buf.
func (s *Server) newRequest(c *conn, buf *buffer, n int, bytes int64) *request {
	r, ok := s.requests.Get().(*request)
	if !ok {
		r = &request{}
		r.run = r.serve
	}
	r.conn, r.in, r.bytes, r.program, r.arrived = c, buf, bytes, nil, s.seconds.Load()
	r.held, r.pauses, r.unanswered = false, false, false
	r.Call.request = r
	r.Call.mem = buf.mem
	r.Call.Remote = c.remote
	r.Call.Args = buf.mem[Headroom : Headroom+n] // the record, until it is decoded
	r.Reply.pools = s.pools
	r.Reply.out = s.pools.get(smallBytes)
	r.Reply.Body = r.Reply.out.mem[replyBytes:replyBytes]
	return r
}

// free returns a request and its buffers to their pools.
func (s *Server) free(r *request) {
	s.pools.put(r.in)
	s.pools.put(r.Reply.out)
	r.conn, r.program, r.in = nil, nil, nil
	r.Reply.out, r.Reply.Body = nil, nil
	r.Call.mem, r.Call.Args, r.Call.Cred, r.Call.request = nil, nil, Cred{}, nil
	s.requests.Put(r)
}

// open decodes a request's header and looks up its program. If r.program stays nil, the reply is
// already complete. more is the additional memory that the reply needs. isCall is false if the
// record is not a call, and so cannot be answered.
func (c *conn) open(r *request) (more int64, isCall bool) {
	why, auth := r.Call.decode(r.Call.Args)
	if why == verdictServe && c.unprivileged && r.Proc != 0 {
		why, auth = verdictAuth, AuthTooWeak
	}
	switch why {
	case verdictDrop:
		return 0, false
	case verdictServe:
	default:
		// A denied reply has a different header, which directly follows the record mark.
		denied := appendDenied(r.out.mem[markBytes:markBytes], r.XID, why, auth)
		r.Body = denied[:len(denied):len(denied)]
		return 0, true
	}
	var stat AcceptStat
	if r.program, stat = c.server.choose(&r.Call, &r.Reply); r.program == nil {
		putAccepted(r.out.mem, r.XID, stat)
		return 0, true
	}
	r.Sum = r.Call.sum()
	r.Port = c.server.orphans.portOf(r)
	if r.program.ReplyBytes != nil {
		if n := r.program.ReplyBytes(&r.Call); replyBytes+n > smallBytes {
			more = int64(c.server.pools.round(replyBytes + n))
		}
	}
	return more, true
}

// choose returns the program that handles a call. It returns nil if no handler is needed. The reply
// then consists of the returned status and reply.Body.
func (s *Server) choose(call *Call, reply *Reply) (*Program, AcceptStat) {
	for i := range s.programs {
		p := &s.programs[i]
		switch {
		case p.Number != call.Prog:
			continue
		case call.Vers < p.Low || call.Vers > p.High:
			reply.Body = AppendUint32(reply.Body, p.Low)
			reply.Body = AppendUint32(reply.Body, p.High)
			return nil, ProgMismatch
		case call.Proc == 0:
			return nil, Success
		}
		return p, 0
	}
	return nil, ProgUnavail
}

// serve runs a request's handler and sends its reply.
func (r *request) serve() {
	turn.GrowStack()
	r.prepare()
	r.conn.send(r)
}

// prepare runs a request's handler and builds the reply.
func (r *request) prepare() {
	stat := r.handle()
	r.unanswered = stat == NoReply
	if stat != Success {
		r.Body = r.out.mem[replyBytes:replyBytes]
	}
	putAccepted(r.out.mem, r.XID, stat)
}

// handle runs the handler. A panic fails only this request, and does not stop the agent.
func (r *request) handle() (stat AcceptStat) {
	defer func() {
		if p := recover(); p != nil {
			r.conn.server.opt.Log.Error("a request made its handler panic; please report this",
				"event", "request-panic", "program", r.Prog, "procedure", r.Proc, "client", r.conn.remote.String(),
				"panic", p, "stack", string(debug.Stack()))
			stat = SystemErr
		}
	}()
	return r.program.Handle(r.conn.ctx, &r.Call, &r.Reply)
}
