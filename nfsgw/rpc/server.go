package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"trinas/nfsgw/turn"

	"golang.org/x/sys/unix"
)

// Program is one RPC program that a Server serves. The server itself answers the NULL procedure
// (0).
type Program struct {
	Number    uint32
	Low, High uint32 // the versions served

	// Handle executes one call and appends its results to reply.Body. The results are sent only if
	// it returns Success. If it returns NoReply, no reply is sent at all. Handle may block, and
	// other calls of the connection are served in the meantime. ctx is cancelled when the
	// connection or the server closes. A panic is logged and answered with SystemErr.
	Handle func(ctx context.Context, call *Call, reply *Reply) AcceptStat

	// ReplyBytes returns the maximum size of a call's results. The server calls it before Handle,
	// to reserve memory. It must be fast, and must tolerate malformed arguments. If it is nil, all
	// results must be smaller than 900 bytes.
	ReplyBytes func(call *Call) int
}

// Options are a Server's bounds. Zero values mean the defaults in parentheses.
type Options struct {
	MaxRecordBytes int   // the maximum size of one call (1 MiB + 8 KiB)
	MaxConns       int   // connections at a time (2048)
	MaxRequests    int   // requests in flight per connection (128)
	MaxConnBytes   int64 // request and reply buffers per connection (32 MiB)
	MaxTotalBytes  int64 // the same for all connections, including requests on hold (256 MiB); see share.go

	// RecordTimeout limits the time that a partly received record may take to arrive (60 s).
	// WriteTimeout limits the time for which a client may leave its replies unread (60 s). A
	// blocked write may time out after as little as half of WriteTimeout.
	RecordTimeout, WriteTimeout time.Duration

	// PrivilegedPorts refuses all calls except NULL from source ports of 1024 and above, because
	// any local user could claim to be root from such a port. Such connections are limited to an
	// eighth of MaxConns and to small records, so that they cannot crowd out the others.
	PrivilegedPorts bool

	turnPatience time.Duration // overrides turn.Patience in tests

	Log *slog.Logger // nil: nothing is logged
}

// unprivilegedRecordBytes is the record limit for clients whose calls are refused because of their
// source port.
const unprivilegedRecordBytes = 4 << 10

func (o Options) withDefaults() Options {
	setDefault(&o.MaxRecordBytes, 1<<20+8<<10)
	setDefault(&o.MaxConns, 2048)
	setDefault(&o.MaxRequests, 128)
	setDefault(&o.MaxConnBytes, 32<<20)
	setDefault(&o.MaxTotalBytes, 256<<20)
	setDefault(&o.RecordTimeout, 60*time.Second)
	setDefault(&o.WriteTimeout, 60*time.Second)
	setDefault(&o.turnPatience, turn.Patience)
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

// ErrServerClosed is what Serve returns after Shutdown.
var ErrServerClosed = errors.New("rpc server closed")

// Server answers RPC calls on any number of listeners.
type Server struct {
	opt      Options
	programs []Program
	pools    *pools
	local    *side // loopback clients
	others   *side
	requests sync.Pool     // *request
	seconds  atomic.Uint32 // a coarse clock: the number of ticks of sweep
	orphans  orphanedCalls
	stalls   stalls
	closing  atomic.Bool
	closed   chan struct{} // closed by Shutdown

	mu           sync.Mutex
	listeners    map[net.Listener]struct{}
	packets      map[net.PacketConn]struct{}
	conns        map[*conn]struct{}
	shares       map[netip.Addr]*share // by shareKey, of hosts that have connections
	unprivileged int                   // how many of conns come from unprivileged ports
	warned       time.Time             // when a refused connection was last logged
	work         sync.WaitGroup        // connections, listeners and sweep; call Add only under mu, and not once closing
}

// NewServer makes a server for programs. It does nothing before Serve.
func NewServer(opt Options, programs ...Program) *Server {
	opt = opt.withDefaults()
	return &Server{
		opt:       opt,
		programs:  programs,
		stalls:    stalls{start: time.Now()},
		pools:     newPools(opt.MaxRecordBytes),
		local:     newSide(&opt, localEighths, opt.MaxConns),
		others:    newSide(&opt, othersEighths, max(1, opt.MaxConns/2)),
		shares:    map[netip.Addr]*share{},
		closed:    make(chan struct{}),
		listeners: map[net.Listener]struct{}{},
		packets:   map[net.PacketConn]struct{}{},
		conns:     map[*conn]struct{}{},
	}
}

// Connections returns the number of open connections.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// Serve accepts connections until Shutdown, which closes l; it then returns ErrServerClosed. It
// returns another error when l fails permanently.
func (s *Server) Serve(l net.Listener) error {
	s.mu.Lock()
	if s.closing.Load() {
		s.mu.Unlock()
		return ErrServerClosed
	}
	if len(s.listeners) == 0 {
		s.work.Add(1)
		s.stalls.tick()
		go s.sweep()
	}
	s.listeners[l] = struct{}{}
	s.work.Add(1)
	s.mu.Unlock()
	defer s.work.Done()

	pause := time.Duration(0)
	for {
		nc, err := l.Accept()
		if s.closing.Load() {
			if err == nil {
				_ = nc.Close()
			}
			return ErrServerClosed
		}
		if err == nil {
			pause = 0
			s.admit(nc)
			continue
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept on %s: %w", l.Addr(), err)
		}
		// The process is out of file descriptors or memory, which is temporary. Back off, so that
		// this loop does not use the CPU time that is needed to recover.
		if pause == 0 {
			s.opt.Log.Warn("cannot accept a connection, trying again; if this repeats, raise the limit of open files",
				"event", "nfs-accept-failed", "address", l.Addr().String(), "error", err)
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		select {
		case <-time.After(pause):
		case <-s.closed:
		}
	}
}

// admit starts serving a connection, or closes it when there are too many.
func (s *Server) admit(nc net.Conn) {
	remote := remoteAddr(nc)
	unprivileged := s.opt.PrivilegedPorts && remote.Port() >= 1024
	s.mu.Lock()
	if s.closing.Load() {
		s.mu.Unlock()
		_ = nc.Close()
		return
	}
	at, sh, ok := s.enter(remote, unprivileged)
	if !ok {
		tell := time.Since(s.warned) >= time.Second // a refused client may retry immediately
		if tell {
			s.warned = time.Now()
		}
		s.mu.Unlock()
		_ = nc.Close()
		if tell {
			s.opt.Log.Warn("connections closed: too many, in all or of this client", "event", "nfs-crowded", "client", remote.String(), "limit", s.opt.MaxConns)
		}
		return
	}
	tune(nc, remote)
	setPeerTimeout(nc, s.opt.WriteTimeout)
	ctx, cancel := context.WithCancel(context.Background())
	c := newConn(s, nc, remote, unprivileged, ctx, cancel)
	c.setLimits(at, sh)
	c.initTurn()
	s.conns[c] = struct{}{}
	s.work.Add(1)
	s.mu.Unlock()
	go c.readLoop()
}

// forget removes a connection that has ended.
func (s *Server) forget(c *conn) {
	s.mu.Lock()
	delete(s.conns, c)
	s.leave(c)
	s.mu.Unlock()
	s.work.Done()
}

// tune switches loopback connections, which this host's guests use, from BBR to Reno. BBR is the
// default congestion control on some systems, and delays replies with a pacing timer. A READ of
// 1 MiB takes 244 to 304 µs of CPU time with Reno, and 331 to 337 µs with BBR.
func tune(nc net.Conn, remote netip.AddrPort) {
	if !remote.Addr().IsLoopback() {
		return
	}
	control(nc, func(fd int) {
		if name, _ := unix.GetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION); name == "bbr" {
			_ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno")
		}
	})
}

// setPeerTimeout makes the kernel close the connection if the peer acknowledges nothing for the
// given time (tcp(7), TCP_USER_TIMEOUT). By default, a host that vanishes while a reply is in
// flight is detected only after 15 minutes. On an idle connection, keepalive probes are sent at a
// quarter of the given time.
func setPeerTimeout(nc net.Conn, patience time.Duration) {
	every := max(1, int(patience.Seconds())/4)
	control(nc, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(patience.Milliseconds()))
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, every)
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, every)
	})
}

// control calls f with the connection's socket, if it has one. Setting TCP options fails on other
// sockets. That is harmless, because their peers cannot vanish unnoticed.
func control(nc net.Conn, f func(fd int)) {
	if sc, ok := nc.(syscall.Conn); ok {
		if raw, err := sc.SyscallConn(); err == nil { // fails only if nc is closed, which its reader will notice
			_ = raw.Control(func(fd uintptr) { f(int(fd)) })
		}
	}
}

// remoteAddr is a peer's address; zero when it has no IP address (a unix socket).
func remoteAddr(nc net.Conn) netip.AddrPort {
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		p := a.AddrPort()
		return netip.AddrPortFrom(p.Addr().Unmap(), p.Port())
	}
	return netip.AddrPort{}
}

// wake makes all readers that wait for a shared budget check whether they must stop.
func (s *Server) wake() {
	s.local.budget.wake()
	s.others.budget.wake()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sh := range s.shares {
		sh.budget.wake()
	}
}

// sweepPeriod is the interval at which sweep checks the connections and advances Server.seconds.
const sweepPeriod = time.Second

// sweep advances Server.seconds, and expires the records of answered and orphaned calls. It also
// closes connections whose clients disconnected while the reader was waiting for a budget.
// Otherwise a client that keeps reconnecting while a volume has no primary would leave a connection
// full of requests behind each time.
func (s *Server) sweep() {
	defer s.work.Done()
	tick := time.NewTicker(sweepPeriod)
	defer tick.Stop()
	for {
		select {
		case <-s.closed:
			return
		case <-tick.C:
		}
		s.stalls.tick()
		now := s.seconds.Add(1)
		s.orphans.forget(now)
		s.mu.Lock()
		var gone []*conn
		for c := range s.conns {
			blocked := c.waiting.Load()
			c.expireAnswered(now, blocked)
			if blocked && hungUp(c.nc) {
				gone = append(gone, c)
			}
		}
		s.mu.Unlock()
		for _, c := range gone {
			c.close()
		}
	}
}

// hungUp reports whether the peer has closed its end, even if unread data remains.
func hungUp(nc net.Conn) bool {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return false
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return true
	}
	gone := false
	err = raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(fds, 0)
		gone = err == nil && n > 0
	})
	return gone || err != nil
}

// Shutdown closes the listeners, stops reading, waits until the requests in flight have been
// answered and closes the connections. When ctx ends first it closes them at once, ends the
// handlers' contexts, waits for the handlers and returns ctx's error. It may be called twice.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	if s.closing.CompareAndSwap(false, true) {
		close(s.closed)
	}
	for l := range s.listeners {
		_ = l.Close()
	}
	for p := range s.packets {
		_ = p.Close()
	}
	for c := range s.conns {
		c.stopReading()
	}
	s.mu.Unlock()
	s.wake()

	done := make(chan struct{})
	go func() {
		s.work.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	for c := range s.conns {
		c.close()
	}
	s.mu.Unlock()
	<-done
	return fmt.Errorf("rpc server: requests were still in flight: %w", ctx.Err())
}
