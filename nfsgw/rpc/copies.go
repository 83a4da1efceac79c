package rpc

import (
	"hash/crc32"
	"sync"
)

// A client that hears nothing sends its call again: Linux' after 60 s, on the same connection and with the same xid, though the
// first one may still be carried out (net/sunrpc/clnt.c). Such a copy is dropped, as Linux' server does (fs/nfsd/nfscache.c): the
// answer to the first one is for both. So each connection lists its calls in flight.
//
// A copy that was sent before the client heard the answer may be read after that has left. What the client has sent since stands
// behind the copy, and could overtake it. So a call that took long enough to be copied stays listed for a while.
type retransmits struct {
	mu       sync.Mutex
	inFlight [xidBuckets]*request    // by xid; each is a chain
	answered map[uint32]answeredCall // by xid; those that took long
}

// answeredCall is a call that may have copies on their way.
type answeredCall struct {
	sum  uint32
	when uint32 // Server.seconds: when it was answered, or the connection was last found not to be read
}

const (
	xidBuckets = 64 // Linux counts its xids up, so that the chains are short

	longSeconds     = 2  // a call that has seen so many of the server's seconds begin may have been sent again
	answeredSeconds = 10 // for how long it is listed then, while the connection is read
	maxAnswered     = 1024
)

// sumBytes is how much of the arguments tells calls with the same xid apart.
const sumBytes = 256

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sum tells calls with the same xid apart: xids come again after a while. It covers the procedure, the length of the arguments
// (below 2^24) and their beginning, which a handler may overwrite: so it is taken when the call arrives. A copy may reach another
// release, which must give it the same sum.
func (c *Call) sum() uint32 {
	return crc32.Update(c.Proc<<24^uint32(len(c.Args)), castagnoli, c.Args[:min(len(c.Args), sumBytes)])
}

// list notes that r is in flight. False: it is a copy of a call that is, or was a moment ago.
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

// unlist ends what list began, before the answers leave: a client may then use the xids again.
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

// expireAnswered forgets answered calls whose copies must have been read by now. unread: the connection is not being read.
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
