package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// conn is one connection of one lane.
type conn struct {
	t            *Transport
	node         NodeID
	lane         lane
	addr         string   // the dialled address; empty for an accepted connection
	instance     instance // the peer's running instance
	version      uint16   // the negotiated protocol version
	wire         *wire
	tls          *tls.Conn // changes at a renewal of the keys (rekey.go)
	in           *bufio.Reader
	certificates []*x509.Certificate // the peer's, from the first handshake

	compressor compressor
	renewAt    atomic.Int64                  // the value of wire.carried at which the keys are to be renewed
	renewed    atomic.Pointer[chan struct{}] // set while the dialling side's writer waits for new keys

	once sync.Once
	err  error         // why the connection closed; valid once gone is closed
	gone chan struct{} // closed by fail
	done chan struct{} // accepted connections only: closed after the last delivery
}

const (
	readAheadBytes = 64 << 10 // the read buffer of a connection that receives frames
	idleReadBytes  = 4 << 10  // the read buffer of one that is read only to detect its end
)

func (t *Transport) newConn(raw net.Conn, readBytes int) *conn {
	return &conn{
		t:    t,
		wire: newWire(raw, readBytes),
		gone: make(chan struct{}),
		done: make(chan struct{}),
	}
}

// fail closes the connection, and records err as the reason unless there already is one. It sends
// no TLS alert, because that could block on a peer that has stopped reading.
func (c *conn) fail(err error) {
	c.once.Do(func() {
		c.err = err
		close(c.gone)
		c.wire.Conn.Close()
	})
}

// failWith closes the connection when ctx is cancelled. Calling forget undoes that arrangement.
func (c *conn) failWith(ctx context.Context) (forget func() bool) {
	return context.AfterFunc(ctx, func() { c.fail(context.Cause(ctx)) })
}

// reason waits until the connection is closed, and returns the original cause. The error of a later
// read or write would say only that the connection was closed.
func (c *conn) reason() error {
	<-c.gone
	return c.err
}

// dial opens one lane to a node and exchanges hellos.
func (t *Transport) dial(ctx context.Context, node NodeID, addr string, l lane, config *tls.Config) (*conn, error) {
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	raw, err := t.opt.Dial(dialing, addr)
	cancel()
	if err != nil {
		return nil, err
	}
	readBytes := idleReadBytes
	if l == callLane || l.isProbe() {
		readBytes = readAheadBytes
	}
	c := t.newConn(raw, readBytes)
	c.node, c.lane, c.addr = node, l, addr
	if err := t.greet(ctx, c, config); err != nil {
		c.fail(err)
		return nil, c.reason()
	}
	t.fallbacks.watch(c, addr)
	return c, nil
}

func (t *Transport) greet(ctx context.Context, c *conn, config *tls.Config) error {
	defer c.failWith(ctx)()
	if err := tune(c.wire.Conn); err != nil {
		return err
	}
	c.wire.SetDeadline(time.Now().Add(greetTimeout))
	c.tls = tls.Client(c.wire, config)
	if err := c.tls.Handshake(); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	c.in = bufio.NewReaderSize(c.tls, len(c.wire.in))
	if _, err := c.tls.Write(t.encodeHello(c, c.lane, welcome)); err != nil {
		return fmt.Errorf("send hello: %w", err)
	}
	h, err := c.readHello()
	if err != nil {
		return err
	}
	if err := c.readInstance(); err != nil {
		return err
	}
	switch h.status {
	case notMember:
		t.readFarewell(c)
		return fmt.Errorf("it does not count node %d as a member (yet)", t.opt.Self)
	case taken, twice:
		return t.readOlderInstance(c, h.status)
	}
	if err := t.checkHello(h, c.node); err != nil {
		return err
	}
	if h.status != welcome || h.lane != c.lane {
		return fmt.Errorf("answered hello for the %s lane with %s, status %d", c.lane, h.lane, h.status)
	}
	if err := errors.Join(c.establish(h), t.checkInstance(c)); err != nil {
		return err
	}
	c.wire.SetDeadline(time.Time{})
	return ctx.Err()
}

// establish prepares a connection for its lane's traffic, once the peer's hello is known.
func (c *conn) establish(h hello) error {
	c.version = min(h.max, maxVersion)
	c.certificates = c.tls.ConnectionState().PeerCertificates
	c.compressor.enabled = c.version >= compressionVersion && !c.t.opt.NoCompression
	c.renewAt.Store(c.t.keyLimitBytes)
	if c.lane == callLane {
		return c.wire.limitUnsent()
	}
	return nil
}

// reverify checks the peer's certificates against t, and closes the connection if they are no
// longer accepted.
func (c *conn) reverify(t *trust) {
	if _, err := t.verify(c.certificates, c.node); err != nil {
		c.fail(err)
	}
}

func (t *Transport) hello(l lane, s status) hello {
	return hello{
		min: minVersion, max: maxVersion,
		lane: l, status: s, cluster: t.opt.Identity.Cluster, node: t.opt.Self,
	}
}

func (t *Transport) checkHello(h hello, node NodeID) error {
	if h.cluster != t.opt.Identity.Cluster {
		return fmt.Errorf("it is of cluster %s, this is cluster %s", h.cluster, t.opt.Identity.Cluster)
	}
	if h.node != node {
		return fmt.Errorf("its certificate is node %d's but it says that it is node %d", node, h.node)
	}
	return nil
}

func (c *conn) readHello() (hello, error) {
	var b [helloBytes]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return hello{}, fmt.Errorf("read hello: %w", err)
	}
	return parseHello(b[:])
}

// frameReady reports whether a whole frame can be read without waiting for the network. A frame
// larger than the read buffer never counts as ready.
func (c *conn) frameReady() bool {
	for {
		buffered := c.in.Buffered()
		if buffered >= lengthBytes {
			head, _ := c.in.Peek(lengthBytes)
			total := int64(binary.LittleEndian.Uint32(head)) + lengthBytes
			if total <= int64(buffered) || total > int64(c.in.Size()) {
				return total <= int64(buffered)
			}
		}
		if !c.wire.ready() {
			return false
		}
		if _, err := c.in.Peek(buffered + 1); err != nil {
			return false // the next read reports the error
		}
	}
}

// watch waits until a send-only connection closes. Any frame on it but a renewal is an error.
func (c *conn) watch() error {
	for {
		switch _, err := c.readCallHead(); err {
		case errRenewal:
			if err := c.finishRenewal(); err != nil {
				return err
			}
		case nil:
			return errors.New("it sent bytes on a lane that goes the other way")
		default:
			return err
		}
	}
}
