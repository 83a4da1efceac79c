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

// Program is one RPC program that a Server answers for. The NULL procedure (0) is answered by
// the server itself.
type Program struct {
	Number    uint32
	Low, High uint32 // the versions served

	// Handle runs one call and appends its results to reply.Body; they are sent when it returns
	// Success, else dropped; with NoReply nothing is sent. It may wait, and others of its connection are then served meanwhile. ctx ends when the connection is
	// gone or the server closes. A panic is logged and answered with SystemErr.
	Handle func(ctx context.Context, call *Call, reply *Reply) AcceptStat

	// ReplyBytes says how many bytes a call's results may take; nil: less than 900 for every
	// call. The server asks before it starts Handle, to bound its memory. It may be asked about
	// any garbage and must be quick.
	ReplyBytes func(call *Call) int
}

// Options are a Server's bounds. Zero values mean the defaults in parentheses.
type Options struct {
	MaxRecordBytes int   // most bytes of one call (1 MiB + 8 KiB)
	MaxConns       int   // connections at a time (2048)
	MaxRequests    int   // requests in flight per connection (128)
	MaxConnBytes   int64 // request and reply buffers per connection (32 MiB)
	MaxTotalBytes  int64 // the same over all connections, with those on hold (256 MiB); see share.go

	// RecordTimeout is how long a record that has begun may take to arrive (60 s), WriteTimeout
	// how long a client may not take its replies (60 s; at least half of it is granted).
	RecordTimeout, WriteTimeout time.Duration

	// PrivilegedPorts refuses all calls but NULL from source ports of 1024 and above: there any
	// local user could claim to be root. Such connections are few (an eighth of MaxConns) and
	// their records small, so that they cannot crowd out the others.
	PrivilegedPorts bool

	turnPatience time.Duration // turn.Patience

	Log *slog.Logger // nil: nothing is logged
}

// unprivilegedRecordBytes bounds the calls of clients that are refused for their source port anyway.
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
	seconds  atomic.Uint32 // that have begun since the server serves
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
	warned       time.Time             // when a connection too many was last told
	work         sync.WaitGroup        // connections, listeners, the sweeper; Add only under mu while not closing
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

// Connections is how many clients are connected.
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
		// Out of file descriptors or memory: this passes. Wait, so that the loop does not burn
		// the processor that would help it pass.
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
		tell := time.Since(s.warned) >= time.Second // who is refused may come at once again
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

// forget is told that a connection has ended.
func (s *Server) forget(c *conn) {
	s.mu.Lock()
	delete(s.conns, c)
	s.leave(c)
	s.mu.Unlock()
	s.work.Done()
}

// tune has replies to this host's own guests leave at once: BBR, the system's congestion control in some places, paces them by a
// timer. A READ of 1 MiB takes 244 to 304 µs of processor time by Reno, 331 to 337 by BBR.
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

// setPeerTimeout has the kernel end a connection whose peer does not acknowledge anything for so long (tcp(7), TCP_USER_TIMEOUT): a host that
// has gone without a word would be noticed after a quarter of an hour, if a reply is on its way. Without one it is asked whether it is
// there four times as often.
func setPeerTimeout(nc net.Conn, patience time.Duration) {
	every := max(1, int(patience.Seconds())/4)
	control(nc, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(patience.Milliseconds()))
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, every)
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, every)
	})
}

// control calls f with a connection's socket, if it has one. What f sets fails for sockets that are not TCP, which cannot lose their peer.
func control(nc net.Conn, f func(fd int)) {
	if sc, ok := nc.(syscall.Conn); ok {
		if raw, err := sc.SyscallConn(); err == nil { // else it is closed already: its reader will see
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

// wake makes readers that wait for memory look whether they are to stop.
func (s *Server) wake() {
	s.local.budget.wake()
	s.others.budget.wake()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sh := range s.shares {
		sh.budget.wake()
	}
}

// sweepPeriod is how often connections are looked at, and how long the server's seconds are.
const sweepPeriod = time.Second

// sweep counts the seconds, has connections forget old copies, and closes those whose clients have left while the server, at
// its limits, was not reading them. Without that a client that reconnects again and again while a volume has no primary
// would leave a full connection behind each time.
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

// hungUp reports whether the peer has closed its end, whatever is still to be read.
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
