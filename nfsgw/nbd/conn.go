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

	"trinas/nfsgw/turn"

	"golang.org/x/sys/unix"
)

// Options are bounds. Zero values mean the defaults in parentheses.
type Options struct {
	MaxRequests   int   // in flight per connection (64; QEMU has 16)
	MaxBytes      int64 // of data per connection, to and from the client (32 MiB)
	MaxTotalBytes int64 // the same over all connections (128 MiB); see budget

	HandshakeTimeout time.Duration // what a client may take for the handshake, the backend's time not counted (30 s)
	RequestTimeout   time.Duration // how long a request that has begun may take to arrive (60 s; at least half of it)
	ReplyTimeout     time.Duration // how long a client may not take its replies (60 s; at least half of it)

	Log *slog.Logger // for defects of the backend; nil: nothing is logged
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

// Server is what connections share: memory. It has nothing to close.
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

// Conn is one client's connection. One goroutine at a time reads it, and each request has its own
// (turn.go). Whoever finds nobody writing writes the replies that are ready.
type Conn struct {
	server  *Server
	backend Backend
	nc      net.Conn
	in      input
	session
	export         Export
	budget         budget
	requests       sync.WaitGroup
	working        atomic.Int32 // requests that the backend has
	turn           turn.Turn
	serialRequests int        // requests in a row without company; of who has the turn
	ended          chan error // why no more requests are read
	out            output
	left           atomic.Bool // the client has ended the connection

	// ctx ends with the connection, and every request gets it as it is. end ends both, and says why.
	ctx context.Context
	end context.CancelCauseFunc

	stop     chan struct{} // closed by Stop
	stopOnce sync.Once
}

// NewConn makes a connection's server. nc is its own from now on, whose exports are b's.
func (s *Server) NewConn(nc net.Conn, b Backend) *Conn {
	c := &Conn{server: s, backend: b, nc: nc, stop: make(chan struct{}), ended: make(chan error, 1)}
	c.in = input{nc: nc, ahead: make([]byte, aheadBytes), timeout: s.opt.RequestTimeout}
	c.budget = budget{maxRequests: s.opt.MaxRequests, maxBytes: s.opt.MaxBytes, sharedBudget: &s.sharedBudget, freed: make(chan struct{}, 1)}
	return c
}

// Serve answers the client until it leaves, and returns when nothing of the connection is in flight
// any more and its export is closed. The error says why the client was left, or how it broke off;
// it is nil when it said goodbye, and after Stop. When ctx ends, the connection is closed at once,
// and what is in flight gets no reply. Serve is called once.
func (c *Conn) Serve(ctx context.Context) error {
	c.ctx, c.end = context.WithCancelCause(ctx)
	context.AfterFunc(c.ctx, func() { _ = c.nc.Close() })
	err := c.handshake()
	if err == nil {
		c.initTurn()
		c.readLoop()
		err = <-c.ended
	}
	c.left.Store(err == errDisconnect || c.Left())
	if err == errStopped || err == errDisconnect {
		c.requests.Wait() // what is in flight is answered
		err = nil
	}
	if c.ctx.Err() != nil {
		err = context.Cause(c.ctx) // the reader saw no more than the connection being closed
	}
	c.end(err)
	_ = c.nc.Close()
	c.requests.Wait()
	if c.export != nil {
		err = errors.Join(err, c.export.Close())
	}
	return err
}

// errDisconnect says that the client has ended the connection as the protocol has it.
var errDisconnect = errors.New("the client has said goodbye")

// Stop has no further request read. What is in flight is still answered, and then Serve returns.
// Anybody may call it, more than once.
func (c *Conn) Stop() {
	c.stopOnce.Do(func() { close(c.stop) })
	c.in.stop()
}

// Left reports whether the client has ended the connection, and not the server. Anybody may call it.
func (c *Conn) Left() bool {
	hungUp, err := c.peerClosed()
	return hungUp && err == nil || c.left.Load()
}

// HungUp reports whether the client has closed its end. What it sent before may still be unread.
func (c *Conn) HungUp() bool {
	hungUp, err := c.peerClosed()
	return hungUp || err != nil
}

// peerClosed fails once the server has closed its own end.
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
