package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// accept accepts connections until the transport is closed.
func (t *Transport) accept() {
	for {
		raw, err := t.listener.Accept()
		if t.isClosed() {
			if err == nil {
				raw.Close()
			}
			return
		}
		if err != nil { // most likely out of file descriptors, which is temporary
			t.log.Error("cannot accept a connection from another node; retrying", "event", "accept-failed", "err", err)
			select {
			case <-time.After(minBackoff):
			case <-t.ctx.Done():
			}
			continue
		}
		if ok, first := t.greeting.enter(hostOf(raw.RemoteAddr())); ok {
			t.running.Go(func() { t.accepted(raw, t.trust.Load().listenConfig()) })
		} else {
			raw.Close()
			if first {
				t.log.Warn("too many unauthenticated connections at once; closing new ones",
					"event", "connections-crowded", "remote", raw.RemoteAddr().String(), "most", maxHandshakes, "of_a_host", handshakesPerHost)
			}
		}
	}
}

// accepted performs the handshake on an incoming connection, and then serves it until it closes.
func (t *Transport) accepted(raw net.Conn, config *tls.Config) {
	c := t.newConn(raw, readAheadBytes)
	defer c.failWith(t.ctx)()
	defer close(c.done)
	h, request, err := t.welcome(c, config)
	t.greeting.leave(hostOf(raw.RemoteAddr()))
	if request != nil {
		c.fail(t.serveJoin(c, request))
		return
	}
	if err == nil {
		err = t.awaitOlderInstance(c)
	}
	if err == nil {
		err = t.register(c)
	}
	if err == nil {
		defer t.unregister(c)
		c.reverify(t.trust.Load()) // SetIdentity may have run before c was registered
		err = t.answerHello(c, h.lane, welcome)
	}
	if err == nil {
		if p := t.peer(c.node); p != nil && !c.lane.isProbe() {
			p.kick()
		}
		t.fallbacks.watch(c, raw.LocalAddr().String())
		switch {
		case c.lane == callLane:
			err = t.serveCalls(c)
		case c.lane.isProbe():
			err = t.answerProbes(c)
		default:
			err = t.receive(c)
		}
		if !errors.Is(err, errGarbage) {
			c.fail(err)
			t.log.Debug("connection ended", "peer", peerName{t, c.node}, "lane", c.lane.String(), "err", c.reason())
			return
		}
	}
	c.fail(err)
	if t.ctx.Err() == nil && err != errCloseQuietly {
		t.log.Warn("closed a connection", "event", "connection-refused", "remote", raw.RemoteAddr().String(), "peer", peerName{t, c.node}, "err", err)
	}
}

// errCloseQuietly closes a connection without a log message. Either the cause has been reported
// already, or it is not worth reporting.
var errCloseQuietly = errors.New("not a member, or it has sent nothing")

// welcome performs the TLS handshake, and reads a member's hello. If the other node wants to join
// the cluster, it reads and returns the join request instead.
func (t *Transport) welcome(c *conn, config *tls.Config) (h hello, request []byte, err error) {
	if err := tune(c.wire.Conn); err != nil {
		return h, nil, err
	}
	c.wire.SetDeadline(time.Now().Add(greetTimeout))
	c.tls = tls.Server(c.wire, config)
	if err := c.tls.Handshake(); err == io.EOF { // a port check, such as that of trinas check
		return h, nil, errCloseQuietly
	} else if err != nil {
		return h, nil, fmt.Errorf("TLS handshake: %w", err)
	}
	state := c.tls.ConnectionState()
	c.in = bufio.NewReaderSize(c.tls, readAheadBytes)
	if state.NegotiatedProtocol == joinALPN {
		request, err = readJoin(c.in)
		return h, request, err
	}
	_, c.node, err = parseNodeURI(state.PeerCertificates[0]) // verified by the handshake
	if err != nil {
		return h, nil, err
	}
	if h, err = c.readHello(); err != nil {
		// Send this node's protocol versions, so that the other node can log the mismatch too.
		return h, nil, errors.Join(err, t.answerHello(c, beatLane, welcome))
	}
	c.lane = h.lane
	if err := c.readInstance(); err != nil {
		return h, nil, err
	}
	return h, nil, errors.Join(t.checkHello(h, c.node), c.establish(h))
}

func (t *Transport) answerHello(c *conn, l lane, s status) error {
	if _, err := c.tls.Write(t.encodeHello(c, l, s)); err != nil {
		return fmt.Errorf("send hello: %w", err)
	}
	c.wire.SetDeadline(time.Time{})
	return nil
}

// register makes c the only connection of its node and lane. It closes the previous one, and waits
// until that has delivered its last message, so that messages stay in order.
func (t *Transport) register(c *conn) error {
	key := incomingKey{c.node, c.lane}
	t.mu.Lock()
	if t.peers[c.node] == nil {
		known := t.loggedNonMembers[c.node]
		t.loggedNonMembers[c.node] = true
		t.mu.Unlock()
		t.refuseNonMember(c)
		if known {
			return errCloseQuietly
		}
		return fmt.Errorf("node %d has a certificate of this cluster but is not a member (yet)", c.node)
	}
	t.endYounger(c)
	old := t.incoming[key]
	t.incoming[key] = c
	t.mu.Unlock()
	if old != nil {
		old.fail(errors.New("the node connected again"))
		<-old.done
	}
	return nil
}

func (t *Transport) unregister(c *conn) {
	key := incomingKey{c.node, c.lane}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.incoming[key] == c {
		delete(t.incoming, key)
	}
}

// receive delivers a Raft lane's messages until the connection is gone.
func (t *Transport) receive(c *conn) error {
	for {
		if err := t.receiveSession(c); err != errRenewal {
			return err
		}
		if err := c.answerRenewal(); err != nil {
			return err
		}
	}
}

// receiveSession delivers messages until a frame cannot be read.
func (t *Transport) receiveSession(c *conn) error {
	var batch []Message
	for {
		m, size, err := readRaft(c.in)
		if err != nil {
			return err
		}
		batch = append(batch, m)
		for err == nil && len(batch) < maxBatch && size < maxBatchBytes && c.frameReady() {
			var n int
			if m, n, err = readRaft(c.in); err == nil {
				batch = append(batch, m)
				size += n
			}
		}
		t.opt.Handler.Raft(c.node, batch)
		clear(batch)
		batch = batch[:0]
		if err != nil {
			return err
		}
	}
}

// serveJoin answers a join request.
func (t *Transport) serveJoin(c *conn, request []byte) error {
	ctx, cancel := context.WithTimeout(t.ctx, joinTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	c.wire.SetDeadline(deadline)
	body, err := t.join(ctx, c, request)
	if err != nil {
		t.log.Warn("a join failed", "event", "join-failed", "remote", c.wire.RemoteAddr().String(), "err", err)
	}
	if err := writeJoinAnswer(c.tls, body, err); err != nil {
		return err
	}
	return c.tls.Close()
}

func (t *Transport) join(ctx context.Context, c *conn, request []byte) ([]byte, error) {
	select {
	case t.joins <- struct{}{}:
		defer func() { <-t.joins }()
	default:
		return nil, errors.New("other nodes are joining right now: try again in a few seconds")
	}
	if t.opt.Join == nil {
		return nil, errors.New("this node takes no joins: ask another node of the cluster")
	}
	return t.opt.Join(ctx, c.wire.RemoteAddr(), request)
}
