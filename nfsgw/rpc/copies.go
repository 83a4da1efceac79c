package rpc

import (
	"hash/crc32"
	"sync"
)

// retransmits detects retransmitted calls on one connection. A client that gets no reply sends its
// call again. Linux does so after 60 s, on the same connection and with the same XID, although the
// original call may still be running (net/sunrpc/clnt.c). The server drops such a retransmit, as
// the Linux server does (fs/nfsd/nfscache.c), and the reply to the original answers both. For that
// purpose each connection tracks its calls in flight.
//
// A retransmit can also cross the reply, so that the server reads it after it has sent the reply.
// The client's newer calls follow the retransmit, and could overtake it if it were executed again.
// A call that ran long enough to be retransmitted is therefore remembered for a while after its
// reply.
type retransmits struct {
	mu       sync.Mutex
	inFlight [xidBuckets]*request    // a hash table by XID; each bucket is a linked list
	answered map[uint32]answeredCall // recently answered slow calls, by XID
}

// answeredCall is an answered call whose retransmits may still arrive.
type answeredCall struct {
	sum  uint32
	when uint32 // in Server.seconds: the time of the reply, or when the reader was last blocked
}

const (
	xidBuckets = 64 // Linux uses consecutive XIDs, so the lists stay short

	longSeconds     = 2  // a call that lasted this many ticks may have been retransmitted
	answeredSeconds = 10 // how long such a call is remembered while the reader is not blocked
	maxAnswered     = 1024
)

// sumBytes is the number of argument bytes that the checksum of a call covers.
const sumBytes = 256

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sum returns a checksum that distinguishes calls with the same XID, because clients eventually
// reuse XIDs. It covers the procedure, the length of the arguments (below 2^24) and their first
// sumBytes. It must be computed when the call arrives, because a handler may overwrite the
// arguments. The algorithm must not change: a retransmit may reach another release, which must
// compute the same sum.
func (c *Call) sum() uint32 {
	return crc32.Update(c.Proc<<24^uint32(len(c.Args)), castagnoli, c.Args[:min(len(c.Args), sumBytes)])
}

// list records r as in flight. It returns false if r is a retransmit of a call that is in flight or
// was recently answered.
func (c *conn) list(r *request) bool {
	if r.program == nil {
		return true
	}
	c.retransmits.mu.Lock()
	defer c.retransmits.mu.Unlock()
	if a, known := c.retransmits.answered[r.XID]; known && a.sum == r.Sum {
		return false
	}
	chain := &c.retransmits.inFlight[r.XID%xidBuckets]
	for o := *chain; o != nil; o = o.next {
		if o.XID == r.XID && o.Sum == r.Sum {
			return false
		}
	}
	r.next, *chain = *chain, r
	return true
}

// unlist undoes list, and remembers the slow calls as answered. It must be called before the
// replies are sent, because the client may then reuse the XIDs.
func (c *conn) unlist(rs ...*request) {
	l, now := &c.retransmits, c.server.seconds.Load()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range rs {
		if r.program == nil {
			continue
		}
		at := &l.inFlight[r.XID%xidBuckets]
		for *at != r {
			at = &(*at).next
		}
		*at, r.next = r.next, nil
		if now-r.arrived >= longSeconds && !r.unanswered && len(l.answered) < maxAnswered {
			if l.answered == nil {
				l.answered = map[uint32]answeredCall{}
			}
			l.answered[r.XID] = answeredCall{sum: r.Sum, when: now}
		}
	}
}

// expireAnswered forgets answered calls whose retransmits must have been read by now. unread means
// that the reader is blocked. Retransmits may then be waiting in the socket, so the expiry time
// starts again.
func (c *conn) expireAnswered(now uint32, unread bool) {
	c.retransmits.mu.Lock()
	defer c.retransmits.mu.Unlock()
	for xid, a := range c.retransmits.answered {
		switch {
		case unread:
			a.when = now
			c.retransmits.answered[xid] = a
		case now-a.when > answeredSeconds:
			delete(c.retransmits.answered, xid)
		}
	}
}
