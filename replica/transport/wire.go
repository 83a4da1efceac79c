package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// recordHeaderBytes is the header of a TLS record (RFC 8446 §5.1): type, version, length.
const recordHeaderBytes = 5

// wire is the buffered connection beneath TLS. crypto/tls would make one system call for each
// record of 16 KiB. wire instead collects written records until they are flushed, and reads many
// records at once. It passes the records to TLS one at a time, and so knows whether a complete one
// has arrived.
type wire struct {
	net.Conn
	carried atomic.Int64 // the bytes that TLS has read and written

	// The state for reading needs no lock, because TLS reads from one goroutine at a time.
	in         []byte
	start, end int // unread bytes: in[start:end]
	left       int // bytes of the current record that TLS has not read yet

	mu      sync.Mutex // guards writing, because TLS may send an alert from any goroutine
	out     []byte
	holding bool
	// fallbacks is nil if the connection is never limited (fallback.go).
	fallbacks  *fallbackLinks
	listenAddr string

	// These fields belong to flushNow. raw is nil if the connection is not a socket. try is created
	// once, so that flushNow does not allocate.
	raw     syscall.RawConn
	try     func(fd uintptr) bool
	sent    int
	sendErr error
}

// wireWriteBytes is the most that is buffered for one write to the network. A smaller buffer costs
// more system calls. A larger one delays the receiver, which could already be decrypting. The
// measured times for 1 MiB, in µs:
//
//	buffer    as a message   as a call's answer
//	none      640 to 760     905 to 990
//	128 KiB   620 to 680     680 to 800
//	256 KiB   720 to 860     670 to 900
const wireWriteBytes = 128 << 10

// newWire makes a wire that reads up to readBytes ahead.
func newWire(raw net.Conn, readBytes int) *wire {
	w := &wire{Conn: raw, in: make([]byte, readBytes)}
	if socket, ok := raw.(syscall.Conn); ok {
		w.raw, _ = socket.SyscallConn() // fails only if it is closed, which the first use reports
	}
	w.try = func(fd uintptr) bool {
		w.sent, w.sendErr = unix.Write(int(fd), w.out)
		return true
	}
	return w
}

// Read returns bytes of at most one TLS record.
func (w *wire) Read(p []byte) (int, error) {
	for w.left == 0 && w.end-w.start < recordHeaderBytes || w.start == w.end {
		if err := w.fill(); err != nil {
			return 0, err
		}
	}
	if w.left == 0 {
		w.left = w.recordBytes()
	}
	n := copy(p, w.in[w.start:min(w.end, w.start+w.left)])
	w.start += n
	w.left -= n
	w.carried.Add(int64(n))
	return n, nil
}

func (w *wire) fill() error {
	if w.start > 0 {
		w.end = copy(w.in, w.in[w.start:w.end])
		w.start = 0
	}
	n, err := w.Conn.Read(w.in[w.end:])
	w.end += n
	if n > 0 {
		return nil
	}
	return err
}

// recordBytes is the length of the record at start, with its header.
func (w *wire) recordBytes() int {
	return recordHeaderBytes + int(binary.BigEndian.Uint16(w.in[w.start+3:]))
}

// ready reports whether TLS can read a record without waiting for the network.
func (w *wire) ready() bool {
	buffered := w.end - w.start
	return w.left == 0 && buffered >= recordHeaderBytes && buffered >= w.recordBytes()
}

// Write sends p. Between hold and flush, it buffers p instead.
func (w *wire) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.carried.Add(int64(len(p)))
	if !w.holding && len(w.out) == 0 {
		return len(p), w.send(p)
	}
	if len(w.out)+len(p) > wireWriteBytes {
		if err := w.flushLocked(); err != nil {
			return 0, err
		}
	}
	w.out = append(w.out, p...)
	if !w.holding { // p follows the bytes that flushNow left unsent
		return len(p), w.flushLocked()
	}
	return len(p), nil
}

// hold makes Write buffer its data until the next flush.
func (w *wire) hold() {
	w.mu.Lock()
	w.holding = true
	w.mu.Unlock()
}

func (w *wire) flush() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.holding = false
	return w.flushLocked()
}

// flushNow sends as much of the buffer as the socket accepts without blocking, and reports whether
// that was all. The next flush sends the rest.
func (w *wire) flushNow() (all bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.holding = false
	if w.raw == nil || w.isLimited() {
		return len(w.out) == 0, nil
	}
	if err := w.raw.Write(w.try); err != nil {
		return false, err
	}
	switch {
	case w.sendErr == unix.EAGAIN || w.sendErr == unix.EINTR:
		return false, nil
	case w.sendErr != nil:
		return false, os.NewSyscallError("write", w.sendErr)
	}
	w.out = w.out[:copy(w.out, w.out[w.sent:])]
	return len(w.out) == 0, nil
}

func (w *wire) flushLocked() error {
	if len(w.out) == 0 {
		return nil
	}
	err := w.send(w.out)
	w.out = w.out[:0]
	return err
}

// unsentBytes is how much unsent data the socket of a call lane accepts. It lasts 1 ms at 1 Gbit/s.
const unsentBytes = 128 << 10

// limitUnsent makes writes wait while the socket holds unsentBytes (TCP_NOTSENT_LOWAT, tcp(7)).
func (w *wire) limitUnsent() error {
	if _, ok := w.Conn.(*net.TCPConn); !ok || w.raw == nil {
		return nil
	}
	var set error
	err := w.raw.Control(func(fd uintptr) {
		set = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes)
	})
	return errors.Join(err, os.NewSyscallError("setsockopt TCP_NOTSENT_LOWAT", set))
}

// dialTCP is the default for Options.Dial.
func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) error { return avoidBBR(socket) }}
	return dialer.DialContext(ctx, "tcp", addr)
}

// avoidBBR chooses Reno, which every user may choose, where the system's congestion control is BBR.
// BBR spreads packets over a round trip, which delays a local network's traffic. The socket must not be
// connected yet, because the kernel keeps pacing a connection that has begun with BBR. Accepted
// connections inherit the choice of their listener.
func avoidBBR(socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		if name, _ := unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION); name == "bbr" {
			_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") // BBR works too
		}
	})
}

// tuneListener prepares the connections that l will accept.
func tuneListener(l net.Listener) {
	if tcp, ok := l.(*net.TCPListener); ok {
		if socket, err := tcp.SyscallConn(); err == nil {
			_ = avoidBBR(socket) // fails only for a closed listener, which Accept reports
		}
	}
}

// tune sets the options of a TCP connection between nodes. Small frames are sent at once. An unreachable
// peer is noticed after unackedTimeout, with data in flight (TCP_USER_TIMEOUT, tcp(7)) or without
// (keepalive). That timeout is short because TCP doubles its wait before each retransmission, so a
// connection that survives an outage can stall for as long again.
func tune(raw net.Conn) error {
	tcp, ok := raw.(*net.TCPConn)
	if !ok {
		return nil
	}
	keepAlive := net.KeepAliveConfig{Enable: true, Idle: keepAliveIdle, Interval: keepAliveIdle / 2, Count: 3}
	if err := errors.Join(tcp.SetNoDelay(true), tcp.SetKeepAliveConfig(keepAlive)); err != nil {
		return fmt.Errorf("set TCP options: %w", err)
	}
	sys, err := tcp.SyscallConn()
	if err != nil {
		return fmt.Errorf("set TCP options: %w", err)
	}
	var set error
	err = sys.Control(func(fd uintptr) {
		ms := int(unackedTimeout.Milliseconds())
		set = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, ms)
	})
	if err = errors.Join(err, os.NewSyscallError("setsockopt TCP_USER_TIMEOUT", set)); err != nil {
		return fmt.Errorf("set TCP options: %w", err)
	}
	return nil
}
