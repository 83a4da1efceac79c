package replica

import (
	"context"
	"errors"
	"net"
	"time"

	"trinas/replica/internal/flow"
	"trinas/replica/internal/incarnation"
	"trinas/replica/internal/link"
	"trinas/replica/transport"
)

// Network carries messages and calls between nodes. transport.Transport is the real one; the
// simulation has its own.
type Network interface {
	SetPeers(map[uint64]string)
	SetIdentity(transport.Identity) error
	Send(to uint64, ms []transport.Message) (dropped bool)
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
	// Free releases the buffer of a reply from Call for reuse. Calling it is optional.
	Free(answer []byte)
	// AlsoAt sets additional addresses at which a node may be reachable.
	AlsoAt(node uint64, addrs []string)
	// Address returns the address at which a node is being dialled or is connected.
	Address(node uint64) string
	// Connected reports whether this node can send to the other node.
	Connected(to uint64) bool
	// Reached reports whether the other node can send to this node.
	Reached(by uint64) bool
	// Tried reports whether an attempt to connect to the node has succeeded or failed since the
	// node became a peer.
	Tried(to uint64) bool
	Close() error

	// Probe tests one link to a node.
	Probe(ctx context.Context, node uint64, link int, addr string, padBytes int) error
	// Use moves the traffic for a node to addr.
	Use(node uint64, addr string)
}

func (n *Node) connect() (Network, error) {
	if n.opt.Network != nil {
		net, err := n.opt.Network(n.id, n, n.membership.Admit)
		if err == nil {
			err = net.SetIdentity(n.keys.Identity().Transport())
		}
		return net, err
	}
	return transport.Listen(transport.Options{Listen: n.opt.Listen, Listener: n.opt.Listener, BindLater: n.offline, Self: n.id,
		Identity: n.keys.Identity().Transport(), Handler: n, Log: n.log, PeerName: n.cluster.NodeName, Join: n.membership.Admit,
		QueueBytes: int(n.opt.QueueBytes), AnsweringBytes: int(n.opt.AnsweringBytes), NoCompression: n.opt.NoCompression})
}

// network is the transport as the parts of the node use it. Its Raft messages pass the incarnation
// handshake and then the hold on votes, before sendNow.
type network struct {
	Network      // nil until the node listens
	incarnations *incarnation.Tracker
}

func (net *network) Send(to uint64, ms []transport.Message) (dropped bool) {
	return net.incarnations.Send(to, ms)
}

// dialOnce checks that a joining node is reachable by opening and closing a TCP connection.
func dialOnce(ctx context.Context, addr string) error {
	var dialer net.Dialer
	c, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return c.Close()
}

func (net *network) sendNow(to uint64, ms []transport.Message) (dropped bool) {
	return net.Network.Send(to, ms)
}

// The following methods implement link.LoadReporter. Only the real transport has ports.

var _ link.DelayCarrier = (*transport.Transport)(nil)

func (net *network) PortTo(addr string) (name string, sent, received uint64, err error) {
	if _, ok := net.Network.(*transport.Transport); ok {
		return transport.PortTo(addr)
	}
	return "", 0, 0, errors.ErrUnsupported
}

func (net *network) SetQueueDelayFor(node uint64, number int, delay time.Duration) {
	if t, ok := net.Network.(link.DelayCarrier); ok {
		t.SetQueueDelayFor(node, number, delay)
	}
}

func (net *network) QueueDelayOf(node uint64, number int) time.Duration {
	if t, ok := net.Network.(link.DelayCarrier); ok {
		return t.QueueDelayOf(node, number)
	}
	return 0
}

var _ link.ProbeCounter = (*transport.Transport)(nil)

func (net *network) UnpaddedProbes() uint64 {
	if t, ok := net.Network.(link.ProbeCounter); ok {
		return t.UnpaddedProbes()
	}
	return 0
}

var _ flow.CongestionReporter = (*transport.Transport)(nil)

func (net *network) Congested(node uint64) bool {
	t, ok := net.Network.(flow.CongestionReporter)
	return ok && t.Congested(node)
}
