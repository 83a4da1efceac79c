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

// A machine that was cloned with its data directory runs as the same node as the one that it is a copy of. Both have the node's certificate,
// and each would take the other's connections away, again and again. So both ends of a connection say which run of the program they are, and
// for how long it has lasted. While an older run of a node is connected, a younger one waits.
//
// A restart looks the same for a moment: what the former run leaves behind ends at once, or some 3 s after its host has vanished (tune).
// A connection that is there for longer is that of a process that continues. So only then there are two: a restart, an address that has changed
// and a data directory that was restored are never taken for a clone, nor a clone for any of them. (A run is no life of replica/internal/incarnation,
// which says what a data directory has forgotten, and not who else has it.)
//
// Versions that tell no run speak peerALPN alone. They are let in as ever.

// instanceALPN is peerALPN with a run after each hello:
//
//	| hello 40 | id 8 | age in ns 8 |  and from the accepting side, with the statuses taken and twice,  | length 1 | address of the older run |
const instanceALPN = "trinas-peer/1+run"

const (
	olderPollPeriod = 20 * time.Millisecond
	olderWaitTime   = 2 * time.Second  // of greetTimeout: how long a younger run's connection waits for the end of an older run's
	duplicateAfter  = 10 * time.Second // after which two runs that are both there are two processes
	sameStart       = time.Second      // runs that began so close to each other are ordered by id, or nodes might disagree
)

// established is a connection's state while neither side has ended it (TCP_ESTABLISHED of the kernel's tcp_states.h).
const established = 1

// instance is one run of a node's program.
type instance struct {
	id    uint64 // random; 0: it was not told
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

// olderThan orders different runs of a node; false where one of them was not told.
func (r instance) olderThan(other instance) bool {
	if r.id == 0 || other.id == 0 || r.id == other.id {
		return false
	}
	if d := other.began.Sub(r.began); d.Abs() >= sameStart {
		return d > 0
	}
	return r.id < other.id
}

// duplicateInstance are two runs of a node of which the younger one has come while the older one was connected.
type duplicateInstance struct {
	younger  uint64
	since    time.Time
	reported bool // the handler was
}

// withInstanceALPN has a dialling side tell its run, where the other one knows what that is.
func withInstanceALPN(config *tls.Config) *tls.Config {
	config.NextProtos = []string{instanceALPN, peerALPN}
	return config
}

func (c *conn) exchangesInstances() bool {
	return c.tls.ConnectionState().NegotiatedProtocol == instanceALPN
}

// encodeHello is a hello as it goes over c.
func (t *Transport) encodeHello(c *conn, l lane, s status) []byte {
	b := t.hello(l, s).append(nil)
	if c.exchangesInstances() {
		b = t.instance.append(b)
	}
	return b
}

// readInstance reads the run that follows a hello.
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

// readOlderInstance reads where the older run is for which this one has to wait, or end (s).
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

// olderInstance is a connection of an older run of a node than r; nil: there is none. mu is held.
func (t *Transport) olderInstance(node NodeID, r instance) *conn {
	for l := beatLane; l <= lanes; l++ {
		if c := t.incoming[incomingKey{node, l}]; c != nil && c.instance.olderThan(r) && c.isEstablished() {
			return c
		}
	}
	return nil
}

// checkInstance refuses an answer of a younger run than the one that is connected: what is said to the node is for that one.
func (t *Transport) checkInstance(c *conn) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if older := t.olderInstance(c.node, c.instance); older != nil {
		return fmt.Errorf("an agent answers there that is the same node as one that has run for longer, at %s", hostText(older))
	}
	return nil
}

// isEstablished reports whether the other side has not ended a connection, as the kernel knows it: who reads from it may be busy with a message for long.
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

// awaitOlderInstance has the connection of a younger run wait for the end of an older one, and refuses it when that does not come.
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
	c.tls.Write(append(append(t.encodeHello(c, c.lane, s), byte(len(at))), at...)) // an error: it has gone
	return errCloseQuietly
}

// endYounger closes what younger runs of c's node have. mu is held.
func (t *Transport) endYounger(c *conn) {
	for l := beatLane; l <= lanes; l++ {
		if other := t.incoming[incomingKey{c.node, l}]; other != nil && c.instance.olderThan(other.instance) {
			other.fail(errors.New("an earlier instance of the node is connected"))
		}
	}
}

// hostText is the host that a connection comes from.
func hostText(c *conn) string {
	addr := c.wire.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		addr = host
	}
	return addr[:min(len(addr), 255)]
}
