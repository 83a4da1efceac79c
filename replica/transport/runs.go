package transport

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// This file detects cloned nodes. A machine that was cloned together with its data directory runs
// as the same node as the original. Both have the node's certificate, and each would keep replacing
// the other's connections. Both ends of a connection therefore send the ID and the age of their
// instance, which is one run of the agent. While an older instance of a node is connected, a
// younger one must wait.
//
// A restart looks like a clone for a moment. But the connections of the previous instance close
// immediately, or about 3 s after its host has vanished (see tune). A connection that lasts longer
// belongs to a process that is still running, and only then is a duplicate reported. A restart, a
// changed address or a restored data directory is thus never mistaken for a clone, nor a clone for
// one of them.
//
// An instance is not an incarnation (replica/internal/incarnation). An incarnation tells whether a
// data directory has lost state, and not whether another machine has a copy of it.
//
// Releases that do not send an instance offer only peerALPN. They are accepted without this check.

// instanceALPN is peerALPN with the sender's instance after each hello. With the statuses taken and
// twice, the accepting side also appends the older instance's address:
//
//	| hello 40 | id 8 | age in ns 8 |  and from the accepting side, with the statuses taken and twice,  | length 1 | address of the older run |
const instanceALPN = "trinas-peer/1+run"

const (
	olderPollPeriod = 20 * time.Millisecond
	olderWaitTime   = 2 * time.Second  // how long a younger instance waits for an older one to end; below greetTimeout
	duplicateAfter  = 10 * time.Second // two instances that coexist for this long are reported as duplicates
	sameStart       = time.Second      // instances that started closer together are ordered by ID, so that all nodes agree
)

// established is the kernel's TCP_ESTABLISHED (tcp_states.h), the state of a connection that
// neither side has closed.
const established = 1

// instance identifies one run of a node's agent.
type instance struct {
	id    uint64 // random; 0 if the peer did not send one
	began time.Time
}

func newInstance() instance {
	var b [8]byte
	rand.Read(b[:])
	return instance{id: max(1, binary.LittleEndian.Uint64(b[:])), began: time.Now()}
}

func (r instance) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, r.id)
	return binary.LittleEndian.AppendUint64(b, uint64(time.Since(r.began)))
}

// olderThan reports whether r started before other. It returns false if they are the same instance,
// or if one of them is unknown.
func (r instance) olderThan(other instance) bool {
	if r.id == 0 || other.id == 0 || r.id == other.id {
		return false
	}
	if d := other.began.Sub(r.began); d.Abs() >= sameStart {
		return d > 0
	}
	return r.id < other.id
}

// duplicateInstance records that a younger instance of a node has dialled this node while an older
// one was connected.
type duplicateInstance struct {
	younger  uint64
	since    time.Time
	reported bool // Handler.Twice has been called
}

// withInstanceALPN makes config prefer instanceALPN, so that instances are exchanged if both sides
// support it.
func withInstanceALPN(config *tls.Config) *tls.Config {
	config.NextProtos = []string{instanceALPN, peerALPN}
	return config
}

func (c *conn) exchangesInstances() bool {
	return c.tls.ConnectionState().NegotiatedProtocol == instanceALPN
}

// encodeHello returns the hello to send on c, followed by this node's instance if the peer supports
// that.
func (t *Transport) encodeHello(c *conn, l lane, s status) []byte {
	b := t.hello(l, s).append(nil)
	if c.exchangesInstances() {
		b = t.instance.append(b)
	}
	return b
}

// readInstance reads the instance that follows a hello, if the peer sends one.
func (c *conn) readInstance() error {
	if !c.exchangesInstances() {
		return nil
	}
	var b [16]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return fmt.Errorf("read hello: %w", err)
	}
	c.instance = instance{id: binary.LittleEndian.Uint64(b[:]), began: time.Now().Add(-time.Duration(binary.LittleEndian.Uint64(b[8:])))}
	return nil
}

// readOlderInstance handles a refusal with the status taken or twice. It reads the address of the
// older instance of this node, and returns it in an error. For twice, it also tells the handler
// that this instance must stop.
func (t *Transport) readOlderInstance(c *conn, s status) error {
	var length [1]byte
	if _, err := io.ReadFull(c.in, length[:]); err != nil {
		return fmt.Errorf("read hello: %w", err)
	}
	older := make([]byte, length[0])
	if _, err := io.ReadFull(c.in, older); err != nil {
		return fmt.Errorf("read hello: %w", err)
	}
	if s == twice && !t.ended.Swap(true) {
		t.opt.Handler.Twice(t.opt.Self, string(older), "")
	}
	return fmt.Errorf("an agent that has run for longer is connected there as this same node, from %s", older)
}

// olderInstance returns an open incoming connection from an instance of node that is older than r,
// or nil. The caller holds t.mu.
func (t *Transport) olderInstance(node NodeID, r instance) *conn {
	for l := beatLane; l <= lanes; l++ {
		if c := t.incoming[incomingKey{node, l}]; c != nil && c.instance.olderThan(r) && c.isEstablished() {
			return c
		}
	}
	return nil
}

// checkInstance refuses a dialled connection if an older instance of the same node is connected.
// Messages for the node must go to the older instance.
func (t *Transport) checkInstance(c *conn) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if older := t.olderInstance(c.node, c.instance); older != nil {
		return fmt.Errorf("an agent answers there that is the same node as one that has run for longer, at %s", hostText(older))
	}
	return nil
}

// isEstablished reports whether the connection is still open. It asks the kernel, because the
// reader may be busy with a message for a long time before it notices a close.
func (c *conn) isEstablished() bool {
	select {
	case <-c.gone:
		return false
	default:
	}
	tcp, ok := c.wire.Conn.(*net.TCPConn)
	if !ok {
		return true
	}
	sys, err := tcp.SyscallConn()
	if err != nil {
		return false
	}
	state := uint8(0)
	err = sys.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			state = info.State
		}
	})
	return err == nil && state == established
}

// awaitOlderInstance makes an incoming connection wait while an older instance of its node is
// connected. It refuses the connection if the older instance does not end in time.
func (t *Transport) awaitOlderInstance(c *conn) error {
	timeout := time.After(olderWaitTime)
	for {
		t.mu.Lock()
		older := t.olderInstance(c.node, c.instance)
		if older == nil {
			t.mu.Unlock()
			return nil
		}
		pair := t.duplicates[c.node]
		if pair == nil || pair.younger != c.instance.id {
			pair = &duplicateInstance{younger: c.instance.id, since: time.Now()}
			t.duplicates[c.node] = pair
		}
		both := time.Since(pair.since) >= duplicateAfter
		tell := both && !pair.reported
		pair.reported = pair.reported || both
		t.mu.Unlock()
		if tell {
			t.opt.Handler.Twice(c.node, hostText(older), hostText(c))
		}
		if both {
			return t.refuse(c, twice, older)
		}
		select {
		case <-older.done:
		case <-time.After(olderPollPeriod):
		case <-timeout:
			return t.refuse(c, taken, older)
		case <-t.ctx.Done():
			return t.ctx.Err()
		}
	}
}

func (t *Transport) refuse(c *conn, s status, older *conn) error {
	at := hostText(older)
	c.tls.Write(append(append(t.encodeHello(c, c.lane, s), byte(len(at))), at...)) // an error means that the peer has gone
	return errCloseQuietly
}

// endYounger closes the incoming connections from instances of c's node that are younger than c's.
// The caller holds t.mu.
func (t *Transport) endYounger(c *conn) {
	for l := beatLane; l <= lanes; l++ {
		if other := t.incoming[incomingKey{c.node, l}]; other != nil && c.instance.olderThan(other.instance) {
			other.fail(errors.New("an earlier instance of the node is connected"))
		}
	}
}

// hostText returns the remote host of a connection, cut to 255 bytes.
func hostText(c *conn) string {
	addr := c.wire.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		addr = host
	}
	return addr[:min(len(addr), 255)]
}
