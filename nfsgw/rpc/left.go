package rpc

import (
	"net/netip"
	"sync"
	"sync/atomic"
)

// orphanedCalls holds the calls whose connections closed before the reply. A client retransmits
// them on its next connection, and some clients (libnfs) then use another source port. This table
// maps such a retransmit to its original port (Call.Port), so that it is recognized as the same
// call.
//
// The machine name in the credential cannot identify a client. All users of libnfs send "libnfs",
// and those that started in the same second may use the same XIDs.
type orphanedCalls struct {
	number atomic.Int64 // len(calls), so that an empty table needs no locking

	mu    sync.Mutex
	calls map[orphanKey]orphanedCall
}

type orphanKey struct {
	host     netip.Addr
	xid, sum uint32
}

type orphanedCall struct {
	port uint16
	when uint32 // when the connection closed, in Server.seconds
}

const (
	maxOrphans    = 4096
	orphanSeconds = 600 // a client tries to reconnect every few seconds
)

// recordOrphans records the calls that are in flight on a connection that is closing.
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

// portOf returns the source port from which r was first sent.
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

// forget drops the calls that were not retransmitted within orphanSeconds.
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
