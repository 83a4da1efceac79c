package transport

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"sync"
)

// A probe tests one link to a node. It has a connection of its own, so it also tests a link that carries no traffic, it does not wait behind
// traffic, and a probe that gets stuck blocks nothing else. The other node answers with a frame of the same size:
//
//	0        4
//	+--------+-------+
//	| length | zeros |
//	+--------+-------+

const (
	// MaxLinks is how many addresses of one node can be probed.
	MaxLinks = 4
	// MaxProbeBytes is the most padding of a probe.
	MaxProbeBytes = 64 << 10
)

// prober is the dialling side of one link's probes.
type prober struct {
	mu   sync.Mutex // held during a probe
	conn *conn      // nil: not connected
}

// Probe sends padBytes to a node at addr, and returns when as many have come back. Each link, from 0 to MaxLinks-1, keeps its connection
// until a probe fails. ctx has to end in time: nothing else limits the wait for a frozen node.
func (t *Transport) Probe(ctx context.Context, node NodeID, link int, addr string, padBytes int) error {
	p := t.peer(node)
	if p == nil {
		return fmt.Errorf("probe node %d: %w", node, ErrNotConnected)
	}
	pr := &p.probes[link]
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.conn != nil && pr.conn.addr != addr {
		pr.conn.fail(fmt.Errorf("the link has moved to %s", addr))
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
	c.checkAgain(t.trust.Load())
	defer c.failWith(ctx)()
	err := c.writeProbe(padBytes)
	if err == nil {
		_, err = c.readProbe()
	}
	if err != nil {
		c.fail(err)
		pr.conn = nil
		return fmt.Errorf("probe %s: %w", addr, c.reason())
	}
	return nil
}

// answerProbes serves a probe lane until the connection is gone.
func (c *conn) answerProbes() error {
	for {
		padBytes, err := c.readProbe()
		if err == nil {
			err = c.writeProbe(padBytes)
		}
		if err != nil {
			return err
		}
	}
}

func (c *conn) writeProbe(padBytes int) error {
	frame := make([]byte, lengthBytes+padBytes)
	binary.LittleEndian.PutUint32(frame, uint32(padBytes))
	c.wire.hold()
	if _, err := c.tls.Write(frame); err != nil {
		return err
	}
	return c.wire.flush()
}

func (c *conn) readProbe() (padBytes int, err error) {
	var head [lengthBytes]byte
	if _, err := io.ReadFull(c.in, head[:]); err != nil {
		return 0, err
	}
	length := binary.LittleEndian.Uint32(head[:])
	if length > MaxProbeBytes {
		return 0, fmt.Errorf("%w: a probe of %d bytes", errGarbage, length)
	}
	return c.in.Discard(int(length))
}
