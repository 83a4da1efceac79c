package rpc

import (
	"net/netip"
	"sync"
	"sync/atomic"
)

// orphanedCalls are calls whose connections ended before their answers. Their clients send them again over the next connection, which for
// some (libnfs) comes from another port: by this list they are known to be the same (Call.Port). What it says of itself tells nothing:
// all users of libnfs are "libnfs", and those started in the same second may have the same xids.
type orphanedCalls struct {
	number atomic.Int64 // while there are none nobody looks further

	mu    sync.Mutex
	calls map[orphanKey]orphanedCall
}

type orphanKey struct {
	host     netip.Addr
	xid, sum uint32
}

type orphanedCall struct {
	port uint16
	when uint32 // Server.seconds
}

const (
	maxOrphans    = 4096
	orphanSeconds = 600 // a client tries to reconnect every few seconds
)

// recordOrphans notes the calls that are in flight on a connection whose client has gone.
func (c *conn) recordOrphans() {
	l, now := &c.server.orphans, c.server.seconds.Load()
	c.retransmits.mu.Lock()
	defer c.retransmits.mu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range c.retransmits.inFlight {
		for ; r != nil && len(l.calls) < maxOrphans; r = r.next {
			if l.calls == nil {
				l.calls = map[orphanKey]orphanedCall{}
			}
			l.calls[orphanKey{c.remote.Addr(), r.XID, r.Sum}] = orphanedCall{r.Port, now}
		}
	}
	l.number.Store(int64(len(l.calls)))
}

// portOf is the port from which r was sent first.
func (l *orphanedCalls) portOf(r *request) uint16 {
	port := r.Remote.Port()
	if l.number.Load() == 0 {
		return port
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	key := orphanKey{r.Remote.Addr(), r.XID, r.Sum}
	if left, known := l.calls[key]; known {
		port = left.port
		delete(l.calls, key)
		l.number.Store(int64(len(l.calls)))
	}
	return port
}

// forget drops the calls that nobody has sent again.
func (l *orphanedCalls) forget(now uint32) {
	if l.number.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, left := range l.calls {
		if now-left.when > orphanSeconds {
			delete(l.calls, key)
		}
	}
	l.number.Store(int64(len(l.calls)))
}
