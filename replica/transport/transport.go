// Package transport carries Raft messages and calls between the nodes of a cluster, exclusively
// over mutual TLS. It manages the connections, their framing, and the certificates that identify
// the nodes.
//
// Raft messages may be lost, in which case Raft resends them. Those that arrive are complete, and
// in order within their lane. A call either gets a reply, or fails with an error that says whether
// the other node may have received it.
//
// It must never deliver data from a peer whose certificate it has not verified, never block a
// sender of Raft messages, and never let a queue grow without a bound.
//
// Floor 1.
package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/internal/remote"
)

// NodeID names a node of the cluster; the same number is its Raft id in every group. 0 is no node.
type NodeID = uint64

// Message is one Raft message of one group, with the extra fields that heartbeats carry.
type Message struct {
	Group uint64
	Raft  *raftpb.Message
	Round int64  // MsgHeartbeat: the send time on the leader's clock; MsgHeartbeatResp: echoes it
	Free  uint64 // MsgHeartbeatResp: the sender's free disk space in bytes, at least 1; 0 if unknown
	Slow  bool   // MsgHeartbeatResp: the sender's log is slow, and it should not lead

	// Prompt is a hint that no further message is about to be sent. Send then writes the message
	// inline, if the connection is idle and the write does not block. The field is not transmitted.
	Prompt bool
}

// Handler receives the transport's messages, calls and events. Its methods run in the transport's
// goroutines, and must not call Transport.Close.
type Handler interface {
	// Raft receives messages in the order in which they were sent on their lane. The lanes of one
	// peer call it concurrently. Messages that are already buffered are delivered in one batch. The
	// slice is reused after Raft returns, but the handler owns the messages and their entries'
	// data.
	Raft(from NodeID, ms []Message)
	// Call answers one request by appending to reply and returning the result. Each call runs in
	// its own goroutine. req is valid until Call returns, and the transport owns the result. An
	// error is sent as text, and Transport.Call returns it on the calling node as a *RemoteError.
	// ctx is cancelled when the caller abandons the call or the connection closes. Call must then
	// return soon.
	Call(ctx context.Context, from NodeID, req []byte, reply []byte) ([]byte, error)
	// AnswerBytes estimates the maximum number of bytes that Call will append for req. It must
	// accept a request of any length. That much memory is reserved before Call runs, and reply has
	// the capacity for it.
	AnswerBytes(req []byte) int
	// PeerUp says that all lanes to node are connected.
	PeerUp(node NodeID)
	// PeerDown says that a connection to node was lost. It is called once for each PeerUp. refused
	// means that the attempt to reconnect was refused, so the process is probably gone. A firewall
	// that rejects connections has the same effect.
	PeerDown(node NodeID, refused bool)
	// Twice says that a node runs on two machines, for example after a machine was cloned. older
	// and younger are the hosts of the two instances. All nodes refuse the younger one. If node is
	// this node, then this is the younger instance and must stop; younger is then empty. Twice is
	// called once for each younger instance.
	Twice(node NodeID, older, younger string)
}

// LossHandler is an optional extension of Handler, which learns why a connection was lost.
type LossHandler interface {
	// PeerLost is called instead of PeerDown. cause is the first error of the lost connection.
	PeerLost(node NodeID, refused bool, cause error)
}

// RemovalHandler is an optional extension of Handler, which lets a node learn that it was removed
// from the cluster.
type RemovalHandler interface {
	// Farewell returns the message, of at most 4 KiB, for a node that has a valid certificate but
	// is not a peer. It returns nil if the node may be about to become a member.
	Farewell(node NodeID) []byte
	// Dismissed receives the farewell message of a peer that does not count this node as a member.
	// The connection is then closed. The dial does not count for Tried until Dismissed returns.
	Dismissed(by NodeID, farewell []byte)
}

// Options configure Listen. Identity and Handler are required.
type Options struct {
	Listen   string // TCP address "host:port"; not used when Listener is set
	Self     NodeID
	Identity Identity
	Handler  Handler
	Log      *slog.Logger // nil: nothing is logged
	// PeerName names another node in the log. nil: the log has its ID.
	PeerName func(NodeID) string
	// Join answers the request of a node that is not a member yet. That node has no certificate, so
	// the request is unauthenticated. An error is sent as text. If Join is nil, joins are refused.
	Join func(ctx context.Context, remote net.Addr, request []byte) ([]byte, error)

	// QueueBytes limits the memory of the messages that are queued for one peer (default 32 MiB).
	// AnsweringBytes limits the memory of the incoming requests that are being served, including
	// their answers (default 64 MiB). It is divided equally among the peers. A single message, and
	// a single request of each peer, may exceed these limits.
	QueueBytes, AnsweringBytes int

	// NoCompression keeps this node from compressing what it sends on a busy link.
	NoCompression bool

	// Dial and Listener replace the TCP network, for tests and for sockets that were created
	// elsewhere. Dial's error must match syscall.ECONNREFUSED if nothing listens at addr.
	Dial     func(ctx context.Context, addr string) (net.Conn, error)
	Listener net.Listener

	// BindLater defers listening until Bind is called. Bind must precede SetPeers and Addr.
	BindLater bool
}

// Limits of the protocol, and of memory use.
const (
	MaxFrameBytes = 16 << 20 // one frame: a Raft message, a request or an answer, with its header
	MaxJoinBytes  = 64 << 10 // a join's request

	MaxJoinAnswerBytes = 1 << 20

	beatQueueBytes  = 1 << 20  // queued for one peer's beat lane
	maxCalls        = 1024     // unanswered calls to one peer; more wait
	maxCallBytes    = 64 << 20 // bytes of their requests
	maxJoins        = 4        // joins answered at once
	maxBatch        = 256      // messages in one Handler.Raft
	maxBatchBytes   = 4 << 20  // bytes of frames in one Handler.Raft, not counting the last frame
	flushBytes      = 256 << 10
	dialTimeout     = time.Second
	greetTimeout    = 3 * time.Second // TLS handshake and hello
	joinTimeout     = 10 * time.Second
	hintTimeout     = 250 * time.Millisecond // after a loss: how long PeerDown waits for a refusal
	minBackoff      = 50 * time.Millisecond
	maxBackoff      = 250 * time.Millisecond
	steadyAfter     = time.Second // a connection that lasted this long is redialled without delay
	quickRedials    = 3           // short-lived connections in a row that are redialled without delay
	unackedTimeout  = 2 * time.Second
	keepAliveIdle   = time.Second
	maxFailureBytes = 4 << 10 // of an error's text
)

var (
	// ErrNotConnected: there is no connection to the node. It has seen nothing of the call.
	ErrNotConnected = errors.New("not connected")
	// ErrBroken: the connection was lost after the request was sent. Whether the node has carried
	// it out is unknown.
	ErrBroken = errors.New("connection lost before the answer came")
	// ErrTooLarge: a request or an answer exceeds MaxFrameBytes.
	ErrTooLarge = errors.New("larger than a frame")
)

// RemoteError is the error that the other node's handler returned.
type RemoteError struct {
	Node NodeID // 0: the answer to a join
	Text string
}

// Is lets errors.Is recognize the errors that keep their identity between nodes.
func (e *RemoteError) Is(target error) bool { return remote.Matches(e.Text, target) }

func (e *RemoteError) Error() string {
	if e.Node == 0 {
		return e.Text
	}
	return fmt.Sprintf("node %d: %s", e.Node, e.Text)
}

// Transport holds one node's connections to the other nodes of its cluster. Its methods may be
// called concurrently.
type Transport struct {
	opt       Options
	log       *slog.Logger
	trust     atomic.Pointer[trust]
	listener  net.Listener
	pool      pool
	ctx       context.Context // ends at Close
	stop      context.CancelFunc
	running   sync.WaitGroup
	greeting  pendingHandshakes
	instance  instance
	fallbacks fallbackLinks
	ended     atomic.Bool   // the handler was told that this is a duplicate instance
	joins     chan struct{} // a slot per join being answered

	unpaddedProbes atomic.Uint64

	keyLimitBytes int64 // tests lower it before SetPeers

	mu               sync.RWMutex
	closed           bool
	open             bool // SetPeers was called, so connections are accepted
	peers            map[NodeID]*peer
	retired          map[NodeID]<-chan struct{} // closed when the node's last dropped peer has ended
	incoming         map[incomingKey]*conn
	duplicates       map[NodeID]*duplicateInstance
	loggedNonMembers map[NodeID]bool // non-members whose refusal was logged since the last SetPeers
}

type incomingKey struct {
	node NodeID
	lane lane
}

// Listen creates the node's transport. Other nodes can connect from then on, but their connections
// wait. The transport accepts and dials connections only after the first SetPeers.
func Listen(opt Options) (*Transport, error) {
	if opt.Handler == nil {
		return nil, errors.New("transport: no handler")
	}
	if opt.Self == 0 || opt.Self != opt.Identity.Node {
		return nil, fmt.Errorf("transport: this is node %d but its identity is node %d's: "+
			"use the data directory of this node", opt.Self, opt.Identity.Node)
	}
	trust, err := newTrust(opt.Identity)
	if err != nil {
		return nil, fmt.Errorf("transport: %w", err)
	}
	if opt.Log == nil {
		opt.Log = slog.New(slog.DiscardHandler)
	}
	opt.QueueBytes = cmp.Or(opt.QueueBytes, 32<<20)
	opt.AnsweringBytes = cmp.Or(opt.AnsweringBytes, 64<<20)
	if opt.Dial == nil {
		opt.Dial = dialTCP
	}
	t := &Transport{
		opt:              opt,
		log:              opt.Log,
		listener:         opt.Listener,
		joins:            make(chan struct{}, maxJoins),
		peers:            make(map[NodeID]*peer),
		retired:          make(map[NodeID]<-chan struct{}),
		incoming:         make(map[incomingKey]*conn),
		instance:         newInstance(),
		keyLimitBytes:    keyLimitBytes,
		duplicates:       make(map[NodeID]*duplicateInstance),
		loggedNonMembers: make(map[NodeID]bool),
	}
	t.trust.Store(trust)
	if !opt.BindLater {
		if err := t.Bind(); err != nil {
			return nil, err
		}
	}
	t.ctx, t.stop = context.WithCancel(context.Background())
	return t, nil
}

// Bind begins to listen, on a transport with Options.BindLater.
func (t *Transport) Bind() (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		err = net.ErrClosed
	} else if t.listener == nil {
		t.listener, err = net.Listen("tcp", t.opt.Listen)
	}
	if err != nil {
		return fmt.Errorf("listen for other nodes on %s: %w", t.opt.Listen, err)
	}
	tuneListener(t.listener)
	return nil
}

// Addr is the address that the transport listens on.
func (t *Transport) Addr() net.Addr { return t.listener.Addr() }

// SetPeers sets all other nodes and their addresses ("host:port"). A node keeps its connections
// unless it is connected at an address other than its new one. Nodes that are no longer listed are
// disconnected, and are refused from then on. An entry for this node is ignored. The handler is not
// called before the first SetPeers.
func (t *Transport) SetPeers(addrs map[NodeID]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	if !t.open {
		t.open = true
		t.running.Go(t.accept)
	}
	clear(t.loggedNonMembers)
	t.greeting.setPeers(addrs)
	for id, p := range t.peers {
		if addr, ok := addrs[id]; ok && (p.addressList.setFirst(addr, p.up.Load() > 0)) {
			continue
		}
		delete(t.peers, id)
		t.retired[id] = p.ended
		p.stop()
	}
	for key, c := range t.incoming {
		if _, ok := addrs[key.node]; !ok {
			c.fail(errors.New("the node was removed from the cluster"))
		}
	}
	for id, addr := range addrs {
		if t.peers[id] != nil || id == t.opt.Self || id == 0 {
			continue
		}
		t.peers[id] = t.startPeer(id, addr, t.retired[id])
		delete(t.retired, id)
	}
}

// SetIdentity replaces this node's certificates, and the CA and keys that it trusts. It closes only
// the connections to peers that would no longer be accepted. If id is inconsistent, it returns an
// error and changes nothing.
func (t *Transport) SetIdentity(id Identity) error {
	if id.Node != t.opt.Self || id.Cluster != t.opt.Identity.Cluster {
		return fmt.Errorf("transport: the new identity is node %d's of cluster %s", id.Node, id.Cluster)
	}
	trust, err := newTrust(id)
	if err != nil {
		return fmt.Errorf("transport: %w", err)
	}
	t.trust.Store(trust)
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, c := range t.incoming {
		c.reverify(trust)
	}
	for _, p := range t.peers {
		for _, l := range p.links {
			if c := l.conn.Load(); c != nil {
				c.reverify(trust)
			}
		}
	}
	return nil
}

// Send queues Raft messages for a node, and never blocks. It reports whether it dropped any
// message, for example because the node is not connected or its queue is full. Queued messages may
// still be lost. The caller must not modify the messages, or the data that they refer to,
// afterwards.
func (t *Transport) Send(to NodeID, ms []Message) (dropped bool) {
	p := t.peer(to)
	if p == nil {
		return len(ms) > 0
	}
	return p.send(ms)
}

// Call sends the concatenated parts as one request, and returns the answer. The caller owns the
// answer, and may pass it to Free. It may reuse the parts once Call has returned. Call waits while
// the node has too many unanswered calls. Concurrent calls may overtake each other.
//
// The error is ErrNotConnected (nothing was sent), ErrBroken (outcome unknown), ctx.Err() (outcome
// unknown), ErrTooLarge, or the other node's *RemoteError.
func (t *Transport) Call(ctx context.Context, to NodeID, parts ...[]byte) ([]byte, error) {
	p := t.peer(to)
	if p == nil {
		return nil, fmt.Errorf("call node %d: %w", to, ErrNotConnected)
	}
	return p.calls.call(ctx, parts)
}

// Free returns an answer's memory to the pool. The answer must not be used afterwards. Calling Free
// is optional, because the garbage collector frees the other answers.
func (t *Transport) Free(answer []byte) { t.pool.put(&buffer{b: answer}) }

// Connected reports whether all lanes to the node are connected.
func (t *Transport) Connected(node NodeID) bool {
	p := t.peer(node)
	return p != nil && p.connected()
}

// Reached reports whether all lanes from the node are connected.
func (t *Transport) Reached(by NodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for l := beatLane; l <= lanes; l++ {
		if t.incoming[incomingKey{by, l}] == nil {
			return false
		}
	}
	return true
}

// Tried reports whether a dial to the node has succeeded, or all its addresses have been tried,
// since it became a peer. It returns true for a node that is not a peer.
func (t *Transport) Tried(node NodeID) bool {
	p := t.peer(node)
	return p == nil || p.tried.Load()
}

// Close drops all connections and returns once the handler is no longer called. It may be called
// twice.
func (t *Transport) Close() error {
	t.mu.Lock()
	first := !t.closed
	t.closed = true
	t.mu.Unlock()
	var err error
	if first && t.listener != nil {
		err = t.listener.Close() // first, so that a peer that redials is refused
	}
	if first {
		t.stop()
	}
	t.running.Wait()
	return err
}

// answeringShare returns one peer's part of Options.AnsweringBytes.
func (t *Transport) answeringShare() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.opt.AnsweringBytes / max(1, len(t.peers))
}

// AlsoAt sets alternative addresses for a node. While the node is not connected, they are dialled
// in rotation with its main address. An address is only a hint: the server there must still present
// that node's certificate.
func (t *Transport) AlsoAt(node NodeID, addrs []string) {
	if p := t.peer(node); p != nil {
		p.addressList.setAlternatives(addrs)
	}
}

// Use moves all traffic for a node to one of its addresses. It does nothing if the traffic already
// uses that address. If the node becomes unreachable there, all addresses are dialled in rotation
// again.
func (t *Transport) Use(node NodeID, addr string) {
	if p := t.peer(node); p != nil {
		p.use(addr)
	}
}

// Address returns the address at which a node is being dialled or is connected. It returns "" for a
// node that SetPeers has not listed.
func (t *Transport) Address(node NodeID) string {
	if p := t.peer(node); p != nil {
		return p.addressList.current()
	}
	return ""
}

func (t *Transport) isClosed() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.closed
}

func (t *Transport) peer(id NodeID) *peer {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.peers[id]
}
