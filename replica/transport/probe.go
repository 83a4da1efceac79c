package transport

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A probe tests one link to a node. It uses its own connection. It therefore also tests a link that
// carries no traffic, it never waits behind traffic, and a stuck probe blocks nothing else. The
// other node answers with a frame of the same size, enlarged if necessary to hold its queue delay
// in microseconds. Releases up to 0.3.0 send only zeros.
//
//	0        4             8
//	+--------+-------------+-------+
//	| length | queue delay | zeros |
//	+--------+-------------+-------+

const (
	// MaxLinks is how many addresses of one node can be probed.
	MaxLinks = 4
	// MaxProbeBytes is the maximum padding of a probe.
	MaxProbeBytes = 64 << 10

	delayBytes = 4
)

// prober is the dialling side of one link's probes.
type prober struct {
	mu   sync.Mutex // held during a probe
	conn *conn      // nil: not connected

	queueDelay atomic.Int64 // of the last answer
	ownDelay   atomic.Int64 // see SetQueueDelayFor
}

// Probe sends padBytes of padding to a node at addr, and waits for an answer of that size. link is
// from 0 to MaxLinks-1. Each link keeps its connection until a probe fails. ctx must have a
// deadline, because nothing else limits the wait for a frozen node.
func (t *Transport) Probe(ctx context.Context, node NodeID, link int, addr string, padBytes int) error {
	p := t.peer(node)
	if p == nil {
		return fmt.Errorf("probe node %d: %w", node, ErrNotConnected)
	}
	t.fallbacks.note(addr, link)
	pr := &p.probes[link]
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.conn != nil && pr.conn.addr != addr {
		pr.conn.fail(fmt.Errorf("the link has moved to %s", addr))
		pr.conn = nil
	}
	if pr.conn != nil && pr.conn.needsNewKeys() {
		pr.conn.fail(errKeysSpent)
		pr.conn = nil
	}
	if pr.conn == nil {
		c, err := p.dial(ctx, addr, firstProbeLane+lane(link))
		if err != nil {
			return fmt.Errorf("probe %s: %w", addr, err)
		}
		forget := c.failWith(p.ctx)
		go func() { <-c.gone; forget() }()
		pr.conn = c
	}
	c := pr.conn
	c.reverify(t.trust.Load())
	defer c.failWith(ctx)()
	err := c.writeProbe(padBytes, 0)
	if err == nil {
		var delay time.Duration
		_, delay, err = c.readProbe()
		pr.queueDelay.Store(int64(delay))
	}
	if err != nil {
		c.fail(err)
		pr.conn = nil
		return fmt.Errorf("probe %s: %w", addr, c.reason())
	}
	return nil
}

// SetQueueDelayFor sets how long packets to a node wait at this node's own port of a link. The answers to that node's probes carry it.
func (t *Transport) SetQueueDelayFor(node NodeID, link int, delay time.Duration) {
	if p := t.peer(node); p != nil {
		p.probes[link].ownDelay.Store(int64(delay))
	}
}

func (t *Transport) queueDelayFor(node NodeID, link int) time.Duration {
	if p := t.peer(node); p != nil {
		return time.Duration(p.probes[link].ownDelay.Load())
	}
	return 0
}

// QueueDelayOf returns the queue delay with which a node has answered the last probe of a link.
func (t *Transport) QueueDelayOf(node NodeID, link int) time.Duration {
	if p := t.peer(node); p != nil {
		return time.Duration(p.probes[link].queueDelay.Load())
	}
	return 0
}

// UnpaddedProbes returns how many probes without padding this node has received.
func (t *Transport) UnpaddedProbes() uint64 { return t.unpaddedProbes.Load() }

// PortTo returns the name and the byte counters of the network interface on the route to addr, "IP:port". The counters include the traffic
// of other programs.
func PortTo(addr string) (name string, sent, received uint64, err error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return "", 0, 0, err
	}
	routes, err := netlink.RouteGet(to.Addr().AsSlice())
	if err != nil || len(routes) == 0 {
		return "", 0, 0, fmt.Errorf("find the route to %s: %w", addr, cmp.Or[error](err, unix.ENETUNREACH))
	}
	port, err := netlink.LinkByIndex(routes[0].LinkIndex)
	if err != nil || port.Attrs().Statistics == nil {
		return "", 0, 0, fmt.Errorf("read the counters of the interface to %s: %w", addr, cmp.Or(err, errors.ErrUnsupported))
	}
	return port.Attrs().Name, port.Attrs().Statistics.TxBytes, port.Attrs().Statistics.RxBytes, nil
}

// answerProbes serves a probe lane until the connection is gone.
func (t *Transport) answerProbes(c *conn) error {
	link := int(c.lane - firstProbeLane)
	t.fallbacks.note(c.wire.LocalAddr().String(), link)
	for {
		padBytes, _, err := c.readProbe()
		if err == nil {
			if padBytes == 0 {
				t.unpaddedProbes.Add(1)
			}
			err = c.writeProbe(max(padBytes, delayBytes), t.queueDelayFor(c.node, link))
		}
		if err != nil {
			return err
		}
	}
}

func (c *conn) writeProbe(padBytes int, delay time.Duration) error {
	frame := make([]byte, lengthBytes+padBytes)
	binary.LittleEndian.PutUint32(frame, uint32(padBytes))
	if padBytes >= delayBytes {
		binary.LittleEndian.PutUint32(frame[lengthBytes:], uint32(delay.Microseconds()))
	}
	c.wire.hold()
	if _, err := c.tls.Write(frame); err != nil {
		return err
	}
	return c.wire.flush()
}

func (c *conn) readProbe() (padBytes int, delay time.Duration, err error) {
	var head [lengthBytes]byte
	if _, err := io.ReadFull(c.in, head[:]); err != nil {
		return 0, 0, err
	}
	length := binary.LittleEndian.Uint32(head[:])
	if length > MaxProbeBytes {
		return 0, 0, fmt.Errorf("%w: a probe of %d bytes", errGarbage, length)
	}
	if length >= delayBytes {
		micros, err := c.in.Peek(delayBytes)
		if err != nil {
			return 0, 0, err
		}
		delay = time.Duration(binary.LittleEndian.Uint32(micros)) * time.Microsecond
	}
	padBytes, err = c.in.Discard(int(length))
	return padBytes, delay, err
}
