package transport

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A fallback link is usually corosync's network. If our traffic filled its queues, corosync would lose
// its token, and Proxmox HA would fence healthy nodes. The link's speed is unknown, so no rate would be
// right. But a queue cannot hold more than is in flight. So a node keeps only fallbackFlightBytes
// unacknowledged on all its fallback links together. Heartbeats and probes are exempt.

const (
	// fallbackFlightBytes takes 4 ms to send at 100 Mbit/s. It is enough to saturate 1 Gbit/s up to
	// a round-trip time of 0.4 ms.
	fallbackFlightBytes = 48 << 10
	// leastSegments is the number of TCP segments that a connection may always have in flight. With
	// fewer, the receiver would delay its acknowledgement (RFC 9293 §3.8.6.3).
	leastSegments = 3
	// No event reports an acknowledgement, so a writer polls. The first quickPolls are quickPoll apart,
	// which is finer than the runtime's timers.
	quickPoll  = 100 * time.Microsecond
	quickPolls = 10
)

// fallbackLinks knows which connections use a fallback link. It learns that from the probes.
type fallbackLinks struct {
	mu      sync.RWMutex
	addrs   map[string]bool // their listening addresses, on this node and on others
	writers atomic.Int64    // connections that are writing to such a link
}

// note records that the listening address addr belongs to the given link. Every link except 0 is a
// fallback link.
func (f *fallbackLinks) note(addr string, link int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if link == 0 {
		delete(f.addrs, addr)
		return
	}
	if f.addrs == nil {
		f.addrs = map[string]bool{}
	}
	f.addrs[addr] = true
}

// watch subjects a connection to the limit, whenever its listening address is a fallback address.
func (f *fallbackLinks) watch(c *conn, addr string) {
	if c.lane != beatLane && !c.lane.isProbe() && c.wire.raw != nil {
		c.wire.mu.Lock()
		defer c.wire.mu.Unlock()
		c.wire.fallbacks, c.wire.listenAddr = f, addr
	}
}

// isLimited reports whether the connection currently uses a fallback link. The caller holds w.mu.
func (w *wire) isLimited() bool {
	if w.fallbacks == nil {
		return false
	}
	w.fallbacks.mu.RLock()
	defer w.fallbacks.mu.RUnlock()
	return w.fallbacks.addrs[w.listenAddr]
}

// send writes p to the socket, and blocks until all of it is written. On a fallback link it keeps
// to the limit on unacknowledged bytes. The caller holds w.mu.
func (w *wire) send(p []byte) error {
	if !w.isLimited() {
		_, err := w.Conn.Write(p)
		return err
	}
	w.fallbacks.writers.Add(1)
	defer w.fallbacks.writers.Add(-1)
	for polls := 0; len(p) > 0; {
		unacknowledged, segment, err := w.inFlight()
		if err != nil {
			return err
		}
		share := max(fallbackFlightBytes/int(w.fallbacks.writers.Load()), leastSegments*segment)
		if n := min(len(p), share-unacknowledged); n >= min(len(p), segment) {
			if _, err := w.Conn.Write(p[:n]); err != nil {
				return err
			}
			p, polls = p[n:], 0
		} else if polls++; polls <= quickPolls {
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(quickPoll))), nil) // a signal only shortens it
		} else {
			time.Sleep(time.Millisecond)
		}
	}
	return nil
}

// inFlight returns the bytes that the peer has yet to acknowledge, and the size of a segment (tcp(7)).
func (w *wire) inFlight() (bytes, segment int, err error) {
	var queueErr, segmentErr error
	err = w.raw.Control(func(fd uintptr) {
		bytes, queueErr = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		segment, segmentErr = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG)
	})
	return bytes, segment, errors.Join(err, os.NewSyscallError("ioctl SIOCOUTQ", queueErr), os.NewSyscallError("getsockopt TCP_MAXSEG", segmentErr))
}
