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

	"trinas/nfsgw/turn"
)

// conn is one client's connection. The goroutine that reads it owns it (turn.go): it serves requests or
// starts a goroutine for each, waits for all of them and closes.
type conn struct {
	server       *Server
	nc           net.Conn
	remote       netip.AddrPort
	unprivileged bool // from an unprivileged port, where those are refused
	opened       time.Time

	// ctx ends when the connection is gone; kept here because every request of the connection
	// gets it as it is.
	ctx    context.Context
	cancel context.CancelFunc

	budget *budget
	side   *side     // nil for datagrams
	share  *share    // nil for loopback clients
	outer  []*budget // the share's and the side's, in the order in which they are asked

	heldRequests int // see Call.Hold; guarded by side.mu

	waiting        atomic.Bool // the reader waits for a budget, so it does not see the client leave
	stopped        atomic.Bool // no further request is read
	gone           atomic.Bool // closed: replies go nowhere
	requests       sync.WaitGroup
	turn           turn.Turn
	in             recordReader // and alone: of who has the turn
	serialRequests int          // requests in a row without company
	retransmits    retransmits

	deadlineMu sync.Mutex // orders stopReading against the reader's own deadlines

	mu       sync.Mutex
	replies  []*request  // finished, in the order in which they finished
	spare    []*request  // the slice that replies had before
	writing  bool        // a goroutine is in flush
	vector   [][]byte    // flush's: what goes out in one system call
	unsent   net.Buffers // flush's: what of vector has not been written
	deadline time.Time   // flush's: the write deadline in force
}

// request is one call on its way through the server; pooled.
type request struct {
	Call
	Reply
	conn    *conn
	program *Program // nil: its reply was ready when it came
	in      *buffer
	next    *request // in copies.inFlight
	arrived uint32   // Server.seconds

	bytes      int64  // what it holds of the budgets
	held       bool   // on hold: its bytes are not of the budgets; its handler's until it is sent
	pauses     bool   // nothing more is read until it has ended
	unanswered bool   // its handler returned NoReply
	run        func() // runs it; made once, so that starting a goroutine allocates nothing
}

func newConn(s *Server, nc net.Conn, remote netip.AddrPort, unprivileged bool,
	ctx context.Context, cancel context.CancelFunc) *conn {
	return &conn{
		server: s, nc: nc, remote: remote, unprivileged: unprivileged, opened: time.Now(), ctx: ctx, cancel: cancel,
		budget: newBudget(s.opt.MaxConnBytes, s.opt.MaxRequests),
	}
}

// setLimits says whose limits hold for the connection. Before serve.
func (c *conn) setLimits(at *side, sh *share) {
	c.side, c.share = at, sh
	if sh != nil {
		c.outer = append(c.outer, sh.budget)
	}
	c.outer = append(c.outer, at.budget)
}

// readLoop reads and serves requests until the client leaves or breaks the protocol, the server stops, or
// the turn has passed to another goroutine. The last one closes the connection when all requests have ended.
func (c *conn) readLoop() {
	if err := c.read(); err != errTurnPassed {
		c.end(err)
	}
}

// end closes the connection, because of err, when nobody reads it any more.
func (c *conn) end(err error) {
	log := c.server.opt.Log
	switch {
	case c.stopped.Load(): // shutting down: what is in flight is still answered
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

// close ends the connection at once. It may be called by anybody, more than once.
func (c *conn) close() {
	if !c.gone.Swap(true) {
		c.recordOrphans()
	}
	c.stopped.Store(true)
	c.cancel()
	_ = c.nc.Close()
	c.wake()
}

// wake makes a reader that waits for memory look whether it is to stop.
func (c *conn) wake() {
	c.budget.wake()
	for _, b := range c.outer {
		b.wake()
	}
}

// stopReading lets the reader end, and what it has started be answered.
func (c *conn) stopReading() {
	c.deadlineMu.Lock()
	c.stopped.Store(true)
	_ = c.nc.SetReadDeadline(time.Unix(1, 0))
	c.deadlineMu.Unlock()
	c.budget.wake()
}

// setReadDeadline is the record reader's; after stopReading it changes nothing.
func (c *conn) setReadDeadline(t time.Time) {
	c.deadlineMu.Lock()
	if !c.stopped.Load() {
		_ = c.nc.SetReadDeadline(t)
	}
	c.deadlineMu.Unlock()
}

// errNoCall says that a record is not an RPC call.
var errNoCall = errors.New("record is no RPC call")

// errTurnPassed says that another goroutine reads the connection.
var errTurnPassed = errors.New("the turn has passed")

// read takes records off the connection and serves their requests. The caller has the turn.
func (c *conn) read() error {
	s := c.server
	for !c.stopped.Load() {
		buf, n, size, err := c.in.next()
		if err != nil {
			c.release(int64(size), 0)
			return err
		}
		// The smallest reply buffer is part of every request's price, so that records never
		// wait for memory to refuse them with.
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
			go r.run()
		case !c.serveInline(r):
			return errTurnPassed
		}
	}
	return errStopped
}

// drop forgets a request that was never started.
func (c *conn) drop(r *request) {
	bytes := r.bytes // once it is free, r is another connection's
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

// charge counts n bytes without waiting.
func (c *conn) charge(n int64) { c.release(-n, 0) }

// start waits until the budgets let a request with n more bytes run.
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

// release returns n bytes, and runs requests, to the budgets.
func (c *conn) release(n int64, runs int) { c.releaseFirst(len(c.outer), n, runs) }

// releaseFirst is release for the connection's budget and the first outer ones.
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

// free takes a request and its buffers back.
func (s *Server) free(r *request) {
	s.pools.put(r.in)
	s.pools.put(r.Reply.out)
	r.conn, r.program, r.in = nil, nil, nil
	r.Reply.out, r.Reply.Body = nil, nil
	r.Call.mem, r.Call.Args, r.Call.Cred, r.Call.request = nil, nil, Cred{}, nil
	s.requests.Put(r)
}

// open decodes a request's header, and finds its program: without one its reply is ready. more is how much memory its reply
// takes beyond what it has. isCall is false for what cannot be answered.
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
		// A denied reply has no accepted header: it goes where that would stand.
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

// choose finds a call's program; nil when the reply, in Body and the status, is known already.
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

// prepare runs a request's handler and makes its reply.
func (r *request) prepare() {
	stat := r.handle()
	r.unanswered = stat == NoReply
	if stat != Success {
		r.Body = r.out.mem[replyBytes:replyBytes]
	}
	putAccepted(r.out.mem, r.XID, stat)
}

// handle runs the handler; a panic is one request's failure, not the agent's.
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
