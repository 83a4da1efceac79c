package nbd

import (
	"context"
	"errors"
	"runtime/debug"

	"trinas/nfsgw/turn"
)

// request is the server's state for one command. Requests are pooled.
type request struct {
	command
	conn  *Conn
	errno uint32
	buf   *buffer // holds its data; nil if it has none
	bytes int64   // the memory that it has reserved in the budget

	extents Extents
	head    [errorBytes]byte // a reply without data
	run     func()           // serve, bound once so that passing it to a worker does not allocate
}

// statusBytes is the buffer size for a reply to BLOCK_STATUS. If the extents do not fit, the client
// asks again for the rest.
const statusBytes = 32 << 10

// readLoop reads and serves requests until reading ends, and reports the reason to Serve. If the
// turn passes to another goroutine, it returns without a report.
func (c *Conn) readLoop() {
	if err := c.receive(); err != errTurnPassed {
		c.workers.Release()
		c.ended <- err
	}
}

// receive reads requests and starts them. It returns when the client disconnects or violates the
// protocol, when Stop is called, or when the turn passes.
func (c *Conn) receive() error {
	for {
		select {
		case <-c.stop: // even if requests remain in the read-ahead buffer
			return errStopped
		default:
		}
		b, err := c.in.take(requestBytes, false)
		if err != nil {
			return err
		}
		cmd, err := decodeCommand(b)
		switch {
		case err != nil:
			return err
		case cmd.kind == cmdDisc:
			return errDisconnect
		}
		r, err := c.accept(cmd)
		if err != nil {
			return err
		}
		c.requests.Add(1)
		if !c.shouldServeInline() {
			c.working.Add(1)
			c.workers.Go(r.run)
		} else if !c.serveInline(r) {
			return errTurnPassed
		}
	}
}

// accept waits for space in the budget, creates the request for cmd, and reads its data.
func (c *Conn) accept(cmd command) (*request, error) {
	errno := c.check(&cmd)
	data, bytes := 0, int64(0)
	if errno == 0 {
		if data = cmd.dataBytes(); data > 0 {
			bytes = budgetFor(data)
		}
	}
	if err := c.admit(bytes); err != nil {
		return nil, err
	}
	r, ok := c.server.requests.Get().(*request)
	if !ok {
		r = &request{}
		r.run = r.serve
	}
	r.command, r.conn, r.errno, r.bytes = cmd, c, errno, bytes
	if data > 0 {
		r.buf = c.server.pools.get(data)
	}
	var err error
	switch {
	case cmd.kind != cmdWrite:
	case errno != 0:
		err = c.in.skip(int(cmd.length))
	default:
		err = c.in.read(r.data())
	}
	if err != nil {
		r.free()
		return nil, err
	}
	return r, nil
}

// dataBytes returns the size of the buffer that a command needs, not counting headers.
func (c *command) dataBytes() int {
	switch {
	case c.kind == cmdRead || c.kind == cmdWrite:
		return int(c.length)
	case c.kind == cmdBlockStatus && c.flags&cmdFlagReqOne != 0:
		return extentBytes
	case c.kind == cmdBlockStatus:
		return statusBytes
	}
	return 0
}

// data returns the payload of a READ or WRITE.
func (r *request) data() []byte {
	if r.length == 0 {
		return nil
	}
	return r.buf.mem[Headroom : Headroom+int(r.length)]
}

// free returns a request and its buffer to their pools, and releases its budget.
func (r *request) free() {
	c, bytes := r.conn, r.bytes // after Put, another connection may reuse r
	c.server.pools.put(r.buf)
	r.buf, r.conn, r.extents.out = nil, nil, nil
	c.server.requests.Put(r)
	c.budget.release(bytes)
}

// serve carries a request out and sends its reply.
func (r *request) serve() {
	if r.kind != cmdRead {
		turn.GrowStack()
	}
	r.execute()
	r.conn.send(r)
}

// execute calls the backend and records the outcome in r. If there is no outcome to report, it
// closes the connection.
func (r *request) execute() {
	err := r.callBackend(r.conn.ctx)
	r.conn.working.Add(-1)
	if err == nil {
		return
	}
	if noReply(err) {
		r.conn.end(err)
	}
	r.errno = errnoOf(err, r.backendFlags())
}

// noReply reports whether an error says that a request has no outcome.
func noReply(err error) bool {
	return errors.Is(err, ErrNoReply) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// errPanic is the error of a request during which the backend panicked.
var errPanic = errors.New("the backend panicked")

// callBackend passes the request to the backend. A panic fails only this request, and does not stop
// the agent.
func (r *request) callBackend(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			r.conn.server.opt.Log.Error("a request made its handler panic; please report this",
				"event", "request-panic", "program", "NBD", "procedure", r.kind, "panic", p, "stack", string(debug.Stack()))
			err = errPanic
		}
	}()
	if r.errno != 0 || r.length == 0 && r.kind != cmdFlush {
		return nil // it is refused, or there is nothing to do
	}
	export, offset, length := r.conn.export, int64(r.offset), int64(r.length)
	switch r.kind {
	case cmdRead, cmdWrite:
		return r.transfer(ctx)
	case cmdTrim, cmdWriteZeroes:
		return export.Zero(ctx, offset, length, r.backendFlags())
	case cmdBlockStatus:
		r.extents = Extents{out: r.buf.mem[Headroom:Headroom], limit: r.dataBytes() / extentBytes, left: length}
		return export.Status(ctx, offset, length, &r.extents)
	}
	return export.Flush(ctx)
}

// transfer reads or writes through the backend, in pieces of at most Info.MaxPayload. The headroom
// of a piece overlaps the end of the previous piece, which has already been written by then.
func (r *request) transfer(ctx context.Context) (err error) {
	export, piece := r.conn.export, int(r.conn.info.MaxPayload)
	for at := 0; at < int(r.length) && err == nil; at += piece {
		buffer, offset := r.buf.mem[at:Headroom+min(at+piece, int(r.length))], int64(r.offset)+int64(at)
		if r.kind == cmdRead {
			err = export.Read(ctx, offset, buffer[Headroom:])
		} else {
			err = export.Write(ctx, offset, buffer[Headroom:], buffer, r.backendFlags())
		}
	}
	return err
}
