package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// peer holds the outgoing lanes to one other node.
type peer struct {
	t           *Transport
	id          NodeID
	addressList addressList
	log         *slog.Logger
	queues      [2]*raftQueue // by lane-1: beat, bulk
	spares      spares
	calls       *caller
	links       [lanes]*link
	probes      [MaxLinks]prober
	ctx         context.Context // ends when the peer is dropped or the transport closed
	stop        context.CancelFunc
	ended       chan struct{} // closed when all of the peer's goroutines have returned
	up          atomic.Int32  // lanes that are connected
	tried       atomic.Bool   // a dial has succeeded, or all addresses have been tried

	notifyMu   sync.Mutex // serializes PeerUp and PeerDown, and is held during these calls
	notifiedUp bool       // the handler's last notification was PeerUp

	dialErrorsMu sync.Mutex
	dialErrors   []dialFailure // those that were logged since the last connection, oldest first
}

// traffic sends and receives the data of one lane. For each connection, open is called first. Then
// write and read run concurrently. shut is called after both have returned.
type traffic interface {
	open(c *conn)
	write(c *conn) error // ends when c.gone is closed
	read(c *conn) error
	shut()
}

// link keeps one lane connected.
type link struct {
	p       *peer
	lane    lane
	traffic traffic
	kick    chan struct{} // signals to dial now, for example because the peer has dialled this node
	delay   time.Duration // before the next dial
	quick   int           // short-lived connections in a row
	conn    atomic.Pointer[conn]

	dialling atomic.Pointer[attempt] // the latest dial, which may have finished
}

// attempt is one dial.
type attempt struct {
	addr   string
	cancel context.CancelFunc
}

// peerName is a node's name in the log. It is looked up late, because a new node's may not be known yet.
type peerName struct {
	t  *Transport
	id NodeID
}

// LogValue implements slog.LogValuer.
func (p peerName) LogValue() slog.Value {
	if p.t.opt.PeerName == nil {
		return slog.AnyValue(p.id)
	}
	return slog.StringValue(p.t.opt.PeerName(p.id))
}

// startPeer starts dialling a node. If after is not nil, dialling waits until it is closed, which
// means that the node's previous peer has ended.
func (t *Transport) startPeer(id NodeID, addr string, after <-chan struct{}) *peer {
	p := &peer{
		t: t, id: id, addressList: addressList{first: addr},
		log:   t.log.With("peer", peerName{t, id}),
		ended: make(chan struct{}),
		calls: newCaller(id, &t.pool),
	}
	bulk := &queueBudget{limitBytes: int64(t.opt.QueueBytes)}
	p.queues[beatLane-1] = newRaftQueue(&queueBudget{limitBytes: beatQueueBytes})
	p.queues[bulkLane-1] = newRaftQueue(bulk)
	for i := range p.spares.lanes {
		p.spares.lanes[i] = spareLane{lane: firstSpareLane + lane(i), queue: newRaftQueue(bulk), wanted: make(chan struct{}, 1)}
	}
	p.ctx, p.stop = context.WithCancel(t.ctx)
	carried := [lanes]traffic{p.queues[0], p.queues[1], p.calls}
	for i := range p.links {
		p.links[i] = &link{p: p, lane: lane(i + 1), traffic: carried[i], kick: make(chan struct{}, 1)}
	}
	t.running.Go(func() { p.run(after) })
	return p
}

func (p *peer) run(after <-chan struct{}) {
	defer close(p.ended)
	if after != nil {
		<-after
	}
	var all sync.WaitGroup
	for _, l := range p.links {
		all.Go(l.run)
	}
	for i := range p.spares.lanes {
		all.Go(func() { p.runSpare(&p.spares.lanes[i]) })
	}
	all.Wait()
	p.notifyDown(false, errors.New("no longer a member at this address"))
}

// kick makes the lanes dial now.
func (p *peer) kick() {
	for _, l := range p.links {
		select {
		case l.kick <- struct{}{}:
		default:
		}
	}
}

func (p *peer) connected() bool { return p.up.Load() == lanes }

func (p *peer) notifyUp() {
	p.notifyMu.Lock()
	defer p.notifyMu.Unlock()
	if !p.notifiedUp && p.connected() && p.ctx.Err() == nil {
		p.notifiedUp = true
		p.resetDialErrors()
		p.log.Debug("node connected", "address", p.addressList.current())
		p.t.opt.Handler.PeerUp(p.id)
	}
}

func (p *peer) notifyDown(refused bool, cause error) {
	p.notifyMu.Lock()
	defer p.notifyMu.Unlock()
	if p.notifiedUp && p.t.ctx.Err() == nil {
		p.notifiedUp = false
		p.log.Debug("node lost", "address", p.addressList.current(), "refused", refused, "err", cause)
		if h, ok := p.t.opt.Handler.(LossHandler); ok {
			h.PeerLost(p.id, refused, cause)
		} else {
			p.t.opt.Handler.PeerDown(p.id, refused)
		}
	}
}

// run keeps the lane connected and runs its traffic, until the peer is dropped.
func (l *link) run() {
	p := l.p
	var c *conn
	for p.ctx.Err() == nil {
		if c == nil {
			addr := p.addressList.current()
			var err error
			c, err = l.dial(p.ctx, addr)
			if err == nil || p.addressList.advance(addr) {
				p.tried.Store(true)
			}
			if err != nil {
				p.logDialError(l.lane, addr, err)
				l.wait(l.kick)
				continue
			}
		}
		began := time.Now()
		err := l.carry(c)
		if p.ctx.Err() != nil {
			return
		}
		p.log.Debug("connection lost", "address", p.addressList.current(), "lane", l.lane.String(), "err", err)
		refused := false
		c, refused = l.redial(time.Since(began))
		p.notifyDown(refused, fmt.Errorf("%s lane: %w", l.lane, err))
		if l.quick > quickRedials {
			l.wait(nil)
		}
	}
	if c != nil {
		c.fail(p.ctx.Err())
	}
}

// carry runs the lane's traffic until the connection closes, and returns the reason.
func (l *link) carry(c *conn) error {
	defer c.failWith(l.p.ctx)()
	l.conn.Store(c)
	c.reverify(l.p.t.trust.Load()) // SetIdentity may have run before c was stored
	l.traffic.open(c)
	l.p.up.Add(1)
	l.p.notifyUp()
	var reader sync.WaitGroup
	reader.Go(func() { c.fail(l.traffic.read(c)) })
	c.fail(l.traffic.write(c))
	reader.Wait()
	l.p.up.Add(-1)
	l.traffic.shut()
	return c.reason()
}

// redial dials immediately after a lost connection, to find out whether the peer's process is gone.
// It retries until it connects, is refused, or hintTimeout expires. One attempt is not enough,
// because the listener of a dying process may still accept a connection, which then breaks. After
// more than quickRedials short-lived connections in a row, redial does not dial.
func (l *link) redial(lived time.Duration) (c *conn, refused bool) {
	if lived >= steadyAfter {
		l.quick, l.delay = 0, 0
	}
	if l.quick++; l.quick > quickRedials {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(l.p.ctx, hintTimeout)
	defer cancel()
	addr := l.p.addressList.current()
	for {
		c, err := l.dial(ctx, addr)
		if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
			return c, err != nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return nil, false
		}
	}
}

func (l *link) dial(ctx context.Context, addr string) (*conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l.dialling.Store(&attempt{addr, cancel})
	return l.p.dial(ctx, addr, l.lane)
}

func (p *peer) dial(ctx context.Context, addr string, l lane) (*conn, error) {
	return p.t.dial(ctx, p.id, addr, l, withInstanceALPN(p.t.trust.Load().dialConfig(p.id)))
}

// use moves the lanes to an address. Connections and dials to other addresses end.
func (p *peer) use(addr string) {
	moved := p.addressList.choose(addr)
	for _, l := range p.links {
		if c := l.conn.Load(); c != nil && c.addr != addr {
			c.fail(errors.New("traffic moves to " + addr))
		}
		if a := l.dialling.Load(); a != nil && a.addr != addr {
			a.cancel()
		}
	}
	if moved {
		p.kick()
	}
}

// dialFailure is the cause of a failed dial to an address.
type dialFailure struct{ addr, cause string }

// maxDialErrors bounds peer.dialErrors.
const maxDialErrors = 16

// logDialError logs each cause of failed dials to an address once. Dials to a host that is down
// alternate between a timeout and "no route to host", for as long as the outage lasts.
func (p *peer) logDialError(l lane, addr string, err error) {
	root := err // the innermost error has no port numbers, which differ each time
	for next := err; next != nil; next = errors.Unwrap(next) {
		root = next
	}
	p.dialErrorsMu.Lock()
	defer p.dialErrorsMu.Unlock()
	failure := dialFailure{addr, root.Error()}
	if slices.Contains(p.dialErrors, failure) || p.ctx.Err() != nil || errors.Is(err, context.Canceled) {
		return
	}
	p.dialErrors = append(p.dialErrors[max(0, len(p.dialErrors)+1-maxDialErrors):], failure)
	p.log.Warn("cannot connect to node; retrying", "event", "peer-unreachable", "address", addr, "lane", l.String(), "err", err)
}

// resetDialErrors makes logDialError log the next failure again.
func (p *peer) resetDialErrors() {
	p.dialErrorsMu.Lock()
	p.dialErrors = nil
	p.dialErrorsMu.Unlock()
}

// wait sleeps before the next dial, with exponential backoff. A signal on kick, which may be nil,
// ends it early.
func (l *link) wait(kick <-chan struct{}) {
	l.delay = min(max(2*l.delay, minBackoff), maxBackoff)
	timer := time.NewTimer(l.delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-kick:
		l.delay = 0
	case <-l.p.ctx.Done():
	}
}
