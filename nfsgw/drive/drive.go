// Package drive serves the images in volumes over NBD (nfsgw/nbd) on a local Unix socket, so that
// QEMU can access a guest's disk without the kernel's NFS client. The export VOLUME/PATH is the
// file at PATH, relative to the volume's root. nfsgw/DESIGN.md has the rules for resent requests.
//
// It must never report success before the volume has, unless the client has asked for a write cache. It must never
// turn a temporary failure into an error, and never write to an image that is not active on this node.
//
// Floor 4.
package drive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"trinas/nfsgw/internal/inflight"
	"trinas/nfsgw/internal/writecache"
	"trinas/nfsgw/nbd"
	"trinas/replica"
	"trinas/replica/volume"
)

// Node is what is needed of the replica. *replica.Node is one.
type Node interface {
	Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error
	Attach(ctx context.Context, vol volume.ID, file volume.FileID, gen uint32, others []uint64) (attachment uint64, err error)
	Exports() []Export
	Images(volume string) ([]replica.Image, error)
	Name() string
}

// Export is a volume. It is the same type wherever it is written out.
type Export = struct {
	ID    volume.ID
	Name  string
	Rules []volume.Rule
}

// Options say how images are served. Zero values mean the defaults in parentheses.
type Options struct {
	MaxConns      int         // at once (1024)
	MaxImageConns int         // of them, open to one image (64)
	NBD           nbd.Options // bounds of the connections; its Log is ignored

	// Count, when set, is told of each read and write of an image.
	Count func(vol volume.ID, file volume.FileID, write bool, bytes int, took time.Duration)

	// ShouldSplit, when set, reports whether a large write is to be split, so that it delays small ones less.
	ShouldSplit func(vol volume.ID, write volume.Op) bool
	// HasSmallWrites, when set, is asked in place of a missing ShouldSplit.
	HasSmallWrites func(vol volume.ID) bool

	// HoldersFile keeps the holders of images across a restart; "": they are forgotten. It belongs on a tmpfs.
	HoldersFile string

	// CacheBytes bounds the memory of all write caches (64 MiB). Their files are beside HoldersFile; without that,
	// nothing is cached.
	CacheBytes int64

	Log *slog.Logger // nil: nothing is logged
}

// Server serves images.
type Server struct {
	node     Node
	opt      Options
	nbd      *nbd.Server
	calls    sync.Pool // *call
	counters counters
	inflight inflight.Table

	cacheBudget writecache.Budget

	ctx     context.Context // ends all connections at once
	end     context.CancelFunc
	serving sync.WaitGroup

	mu        sync.Mutex
	closing   bool
	warned    time.Time // of too many connections
	listeners []net.Listener
	conns     map[*conn]struct{}
	images    map[imageID]*image // those with connections
	settled   map[imageID]bool   // no connection that has ended has changes in flight
	away      map[holderID]bool  // holders whose connection the server has ended
	caches    map[cacheID]*writecache.Cache

	saving sync.Mutex // of HoldersFile; before mu
}

// New makes a server of node's images. Serve has it listen.
func New(node Node, opt Options) *Server {
	if opt.MaxConns <= 0 {
		opt.MaxConns = 1024
	}
	if opt.MaxImageConns <= 0 {
		opt.MaxImageConns = 64
	}
	if opt.Log == nil {
		opt.Log = slog.New(slog.DiscardHandler)
	}
	opt.NBD.Log = opt.Log
	s := &Server{
		node: node, opt: opt, nbd: nbd.NewServer(opt.NBD),
		conns: map[*conn]struct{}{}, images: map[imageID]*image{}, settled: map[imageID]bool{}, away: map[holderID]bool{},
		caches: map[cacheID]*writecache.Cache{}, cacheBudget: writecache.Budget{LimitBytes: cmp.Or(opt.CacheBytes, 64<<20)},
	}
	s.ctx, s.end = context.WithCancel(context.Background())
	s.loadHolders()
	return s
}

// Serve answers those who connect to l, which is the server's from now on, until Shutdown.
func (s *Server) Serve(l net.Listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		_ = l.Close()
		return
	}
	s.listeners = append(s.listeners, l)
	s.serving.Go(func() { s.accept(l) })
}

// acceptRetry is the pause after a failure to accept, as when the process has too many files open.
const acceptRetry = 100 * time.Millisecond

func (s *Server) accept(l net.Listener) {
	for {
		nc, err := l.Accept()
		switch {
		case err == nil:
			s.admit(nc)
		case errors.Is(err, net.ErrClosed):
			return
		default:
			s.opt.Log.Debug("cannot accept a connection to guests' disks", "err", err)
			select {
			case <-time.After(acceptRetry):
			case <-s.ctx.Done():
				return
			}
		}
	}
}

// admit serves a connection. Where there are too many it takes the place of the one that has been silent for longest, since that is no guest's; guests'
// own are never closed for others.
func (s *Server) admit(nc net.Conn) {
	peer := peerOf(nc)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing || len(s.conns) >= s.opt.MaxConns && !s.makeRoom() {
		_ = nc.Close()
		return
	}
	c := &conn{server: s, since: time.Now(), peer: peer}
	c.Conn = s.nbd.NewConn(nc, c)
	ctx, end := context.WithCancel(s.ctx)
	c.end = end
	s.conns[c] = struct{}{}
	s.serving.Go(func() {
		defer end()
		if err := c.Serve(ctx); err != nil {
			s.opt.Log.Debug("a connection to a guest's disk has ended", "export", c.name(), "err", err)
		}
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	})
}

// makeRoom ends a connection that is no guest's; false: there is none. s.mu is held.
func (s *Server) makeRoom() bool {
	if now := time.Now(); now.Sub(s.warned) >= time.Second { // who is refused may come at once again
		s.warned = now
		s.opt.Log.Warn("too many connections to guests' disks", "event", "nbd-crowded", "limit", s.opt.MaxConns)
	}
	silent := s.longestSilent()
	if silent != nil {
		silent.end()
		delete(s.conns, silent)
	}
	return silent != nil
}

// longestSilent returns the oldest connection that has asked for nothing yet; nil: there is none. s.mu is held.
func (s *Server) longestSilent() (oldest *conn) {
	for c := range s.conns {
		if c.asked == "" && (oldest == nil || c.since.Before(oldest.since)) {
			oldest = c
		}
	}
	return oldest
}

// Shutdown takes no more requests and waits for those in flight. When ctx ends first they get no answer: QEMU sends them again. It may
// be called twice.
func (s *Server) Shutdown(ctx context.Context) (err error) {
	s.mu.Lock()
	s.closing = true
	for _, l := range s.listeners {
		_ = l.Close()
	}
	for c := range s.conns {
		c.Stop()
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() {
		s.serving.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		err = fmt.Errorf("requests for guests' disks were still in flight: %w", ctx.Err())
	}
	s.end()
	s.closeCaches()
	<-done
	return err
}

// Reopen ends the connections to an image, so that QEMU makes new ones and learns by them what has changed, such as its size. It returns how many there
// were once they have ended, or ctx has.
func (s *Server) Reopen(ctx context.Context, name string) (closed int, err error) {
	f, err := s.find(ctx, name)
	if err != nil {
		return 0, err
	}
	i := s.hold(f.imageID)
	defer s.release(i)
	if err := i.lock(ctx); err != nil { // who is opening it may have seen the old size
		return 0, err
	}
	var ended []<-chan struct{}
	s.mu.Lock()
	for d := range i.disks {
		d.conn.Stop()
		d.conn.stopped = true
		ended = append(ended, d.closed)
	}
	s.mu.Unlock()
	i.unlock()
	for _, e := range ended {
		select {
		case <-e:
		case <-ctx.Done():
			return 0, fmt.Errorf("connections to %s have requests in flight: %w", name, ctx.Err())
		}
	}
	return len(ended), nil
}
