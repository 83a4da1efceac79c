package nbd

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"trinas/nfsgw/internal/workers"
	"trinas/nfsgw/turn"

	"golang.org/x/sys/unix"
)

// Options are bounds. Zero values mean the defaults in parentheses.
type Options struct {
	MaxRequests   int   // in flight per connection (64; QEMU has 16)
	MaxBytes      int64 // of data per connection, to and from the client (32 MiB)
	MaxTotalBytes int64 // the same over all connections (128 MiB); see budget

	// HandshakeTimeout limits the handshake, not counting the time spent in the backend (30 s).
	HandshakeTimeout time.Duration
	// RequestTimeout limits the time that a partly received request may take to arrive (60 s). It
	// may expire after as little as half of that time.
	RequestTimeout time.Duration
	// ReplyTimeout limits the time for which a client may leave its replies unread (60 s). It may
	// expire after as little as half of that time.
	ReplyTimeout time.Duration

	Log *slog.Logger // for bugs in the backend; nil disables logging
}

func (o Options) withDefaults() Options {
	setDefault(&o.MaxRequests, 64)
	setDefault(&o.MaxBytes, 32<<20)
	setDefault(&o.MaxTotalBytes, 128<<20)
	setDefault(&o.HandshakeTimeout, 30*time.Second)
	setDefault(&o.RequestTimeout, 60*time.Second)
	setDefault(&o.ReplyTimeout, 60*time.Second)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return o
}

func setDefault[T int | int64 | time.Duration](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}

// Server holds the buffer pools and the memory budget that connections share. It needs no Close.
type Server struct {
	opt          Options
	pools        pools
	requests     sync.Pool // *request
	sharedBudget sharedBudget
}

// NewServer makes a server.
func NewServer(opt Options) *Server {
	s := &Server{opt: opt.withDefaults()}
	s.sharedBudget.limit = s.opt.MaxTotalBytes
	return s
}

// Conn is one client's connection. One goroutine at a time reads it. Each request runs inline or in
// its own goroutine (see turn.go). The goroutine that finishes a request also writes the queued
// replies, unless another one is already writing.
type Conn struct {
	server  *Server
	backend Backend
	nc      net.Conn
	in      input
	session
	export         Export
	budget         budget
	requests       sync.WaitGroup
	working        atomic.Int32 // the number of requests in the backend
	turn           turn.Turn
	workers        workers.Pool
	serialRequests int        // consecutive requests that arrived one at a time; owned by the reader
	ended          chan error // receives the reason why reading has stopped
	out            output
	left           atomic.Bool // the client has ended the connection
	disconnected   bool        // it has done so with DISC

	// ctx is cancelled when the connection closes, and all requests use it unchanged. end cancels
	// it with a cause, which also closes the connection.
	ctx context.Context
	end context.CancelCauseFunc

	stop     chan struct{} // closed by Stop
	stopOnce sync.Once
}

// NewConn returns a Conn that serves the exports of b on nc. It takes ownership of nc.
func (s *Server) NewConn(nc net.Conn, b Backend) *Conn {
	c := &Conn{server: s, backend: b, nc: nc, stop: make(chan struct{}), ended: make(chan error, 1)}
	c.in = input{nc: nc, ahead: make([]byte, aheadBytes), timeout: s.opt.RequestTimeout}
	c.budget = budget{maxRequests: s.opt.MaxRequests, maxBytes: s.opt.MaxBytes, sharedBudget: &s.sharedBudget, freed: make(chan struct{}, 1)}
	return c
}

// Serve serves the client until the connection ends. It returns once no request is in flight and
// the export is closed. The error tells why the server closed the connection, or how the client
// broke it off. It is nil after an orderly disconnect, and after Stop. If ctx is cancelled, the
// connection is closed immediately, and requests in flight get no reply. Serve must be called only
// once.
func (c *Conn) Serve(ctx context.Context) error {
	c.ctx, c.end = context.WithCancelCause(ctx)
	context.AfterFunc(c.ctx, func() { _ = c.nc.Close() })
	err := c.handshake()
	if err == nil {
		c.initTurn()
		c.readLoop()
		err = <-c.ended
	}
	c.disconnected = err == errDisconnect
	c.left.Store(err == errDisconnect || c.Left())
	if err == errStopped || err == errDisconnect {
		c.requests.Wait() // requests in flight are still answered
		err = nil
	}
	if c.ctx.Err() != nil {
		err = context.Cause(c.ctx) // the reader's error says only that the connection was closed
	}
	c.end(err)
	_ = c.nc.Close()
	c.requests.Wait()
	if c.export != nil {
		err = errors.Join(err, c.export.Close())
	}
	return err
}

// errDisconnect means that the client has disconnected in an orderly way, with DISC or ABORT.
var errDisconnect = errors.New("the client has said goodbye")

// Stop stops reading requests. Requests in flight are still answered, and then Serve returns. Any
// goroutine may call Stop, more than once.
func (c *Conn) Stop() {
	c.stopOnce.Do(func() { close(c.stop) })
	c.in.stop()
}

// Left reports whether the client, rather than the server, has ended the connection. Any goroutine
// may call it.
func (c *Conn) Left() bool {
	hungUp, err := c.peerClosed()
	return hungUp && err == nil || c.left.Load()
}

// Disconnected reports whether the client has closed the export with DISC. Only Export.Close may call it.
func (c *Conn) Disconnected() bool { return c.disconnected }

// HungUp reports whether the client has closed its end. What it sent before may still be unread.
func (c *Conn) HungUp() bool {
	hungUp, err := c.peerClosed()
	return hungUp || err != nil
}

// peerClosed reports whether the client has closed its end. It fails once the server has closed its
// own end.
func (c *Conn) peerClosed() (closed bool, err error) {
	sc, ok := c.nc.(syscall.Conn)
	if !ok {
		return false, nil
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return false, err
	}
	err = raw.Control(func(fd uintptr) {
		p := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(p, 0)
		closed = err == nil && n > 0
	})
	return closed, err
}
