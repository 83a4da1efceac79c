package transport

import (
	"crypto/tls"
	"errors"
	"fmt"
)

// RFC 8446 §5.5 advises new keys after 2^24.5 full AES-GCM records, or 380 GB. A busy gigabit link
// carries that in an hour, and crypto/tls never starts a key update. Closing the connection would lose
// messages and break calls. So both ends begin a new TLS session on the same connection:
//
//  1. The dialling side's writer sends a renewal frame, and waits.
//  2. The accepting side's reader takes over the writing, and answers with such a frame.
//  3. The readers of both sides perform a full handshake, and the writers continue.
//
// Nothing follows a renewal frame in its session, and wire passes TLS one record at a time. So the old
// session never consumes bytes of the new one. Probes and older releases get a new connection instead.

// keyLimitBytes is how much one session carries, in both directions together.
const keyLimitBytes = 256 << 30

var (
	// errRenewal is what reading a frame returns for a renewal frame.
	errRenewal   = errors.New("the peer renews the session keys")
	errKeysSpent = errors.New("the session keys have reached their limit, so the connection is renewed")
)

func (c *conn) needsNewKeys() bool { return c.wire.carried.Load() >= c.renewAt.Load() }

// renewKeysIfDue is step 1. The caller has flushed its frames.
func (c *conn) renewKeysIfDue() error {
	if !c.needsNewKeys() {
		return nil
	}
	if c.version < renewalVersion {
		return errKeysSpent
	}
	renewed := make(chan struct{})
	err := c.sendRenewal(&renewed)
	if err != nil {
		return err
	}
	select {
	case <-renewed:
		return nil
	case <-c.gone:
		return c.err
	}
}

// sendRenewal sends the last frame of a session. finishRenewal closes renewed, which may be nil.
func (c *conn) sendRenewal(renewed *chan struct{}) error {
	session := c.tls
	c.renewed.Store(renewed)
	_, err := session.Write(appendCallHead(nil, kindRenewal, 0, 0))
	return err
}

// answerRenewal is steps 2 and 3 on the accepting side. No other goroutine may write meanwhile.
func (c *conn) answerRenewal() error {
	if err := c.sendRenewal(nil); err != nil {
		return err
	}
	return c.beginSession(tls.Server(c.wire, c.t.trust.Load().listenConfig()))
}

// finishRenewal is step 3 on the dialling side.
func (c *conn) finishRenewal() error {
	renewed := c.renewed.Swap(nil)
	if renewed == nil {
		return fmt.Errorf("%w: a renewal that this node has not asked for", errGarbage)
	}
	if err := c.beginSession(tls.Client(c.wire, c.t.trust.Load().dialConfig(c.node))); err != nil {
		return err
	}
	close(*renewed)
	return nil
}

func (c *conn) beginSession(session *tls.Conn) error {
	if c.in.Buffered() > 0 {
		return fmt.Errorf("%w: bytes after a renewal", errGarbage)
	}
	err := session.Handshake()
	if err == nil { // a listener's handshake admits any member, and nodes that want to join
		_, err = c.t.trust.Load().verify(session.ConnectionState().PeerCertificates, c.node)
	}
	if err != nil {
		return fmt.Errorf("renew the session keys: %w", err)
	}
	c.tls = session
	c.in.Reset(session)
	c.renewAt.Store(c.wire.carried.Load() + c.t.keyLimitBytes)
	return nil
}
