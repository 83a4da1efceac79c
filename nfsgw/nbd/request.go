package nbd

import (
	"context"
	"errors"
	"runtime/debug"

	"trinas/nfsgw/turn"
)

// request is one command on its way through the server; pooled.
type request struct {
	command
	conn  *Conn
	errno uint32
	buf   *buffer // of what it reads or writes; nil: nothing
	bytes int64   // of the connection's budget

	extents Extents
	head    [errorBytes]byte // a reply without data
	run     func()           // serves it; made once, so that starting a goroutine allocates nothing
}

// statusBytes is the memory for the answer to BLOCK_STATUS; with more extents, clients ask again.
const statusBytes = 32 << 10

// readLoop reads and serves requests until no more are to come, which it reports to Serve, or another
// goroutine does.
func (c *Conn) readLoop() {
	if err := c.receive(); err != errTurnPassed {
		c.ended <- err
	}
}

// receive reads requests and starts them, until the client leaves or breaks the protocol, or Stop.
func (c *Conn) receive() error {
	for {
		select {
		case <-c.stop: // whatever has been read ahead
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
			go r.run()
		} else if !c.serveInline(r) {
			return errTurnPassed
		}
	}
}

// accept makes a request of cmd when there is space for it, and reads its data.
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

// dataBytes is how many bytes a command moves, beside heads.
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

// data is where a READ's or WRITE's bytes are.
func (r *request) data() []byte {
	if r.length == 0 {
		return nil
	}
	return r.buf.mem[Headroom : Headroom+int(r.length)]
}

// free gives back all that a request has.
func (r *request) free() {
	c, bytes := r.conn, r.bytes // once it is free, r is another connection's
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

// execute sees to a request's outcome.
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

// errPanic is a request's failure that is the backend's defect.
var errPanic = errors.New("the backend panicked")

// callBackend has the backend do what the client wants. A panic is one request's failure, not the agent's.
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

// transfer has the backend read or write, in pieces that it takes. A piece's headroom is the end of the one before, which is written by then.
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
