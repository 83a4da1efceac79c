package volume

import (
	"cmp"
	"slices"
)

// Bounds of the duplicate-request cache.
const (
	maxClients = 1024
	maxReplies = 256 // per client
)

// reply is the outcome of a mutation.
type reply struct {
	xid, sum uint32
	gen      uint32
	err      Errno
	file     FileID // the file that the operation created or changed; 0: none
}

// replyCache holds the outcomes of recent mutations, so that a retransmission gets the first reply, even from
// another primary. It is part of the replicated state.
//
// A client is an address and a port, as one node sees them. The client with the oldest last change is evicted
// first. So a host can evict the replies of others by making changes from many ports. That takes 1024
// connections between a change whose reply was lost and its retransmission, which follows a failover within
// seconds. The change is then applied twice: the caller gets EEXIST or ENOENT from its own change, or an
// older WRITE overwrites a newer one. It takes intent, and the right to write to the volume, which root on a
// node and hosts with a read-write rule have. A host that may use only the ports below 1024 also needs two
// nodes or two addresses. A better eviction rule would have to begin on all replicas at the same entry, and
// only once none runs an older version.
type replyCache struct {
	clients map[uint64]*client
}

// client is one client's ring of replies. It grows to maxReplies, after which next is the oldest.
type client struct {
	last    uint64 // log index of its last mutation
	replies []reply
	next    int
	node    uint16 // through which its last mutation came; 0: not known. Not saved, so Apply must not depend on it
}

func newReplies() replyCache { return replyCache{clients: make(map[uint64]*client)} }

// find returns the outcome of the request's first application, or nil.
func (r *replyCache) find(id RequestID, index uint64) *reply {
	p := r.get(id)
	if p != nil {
		r.clients[id.Client].last = index
	}
	return p
}

// get is like find, but changes nothing.
func (r *replyCache) get(id RequestID) *reply {
	c := r.clients[id.Client]
	if c == nil || id == (RequestID{}) {
		return nil
	}
	// Search from the newest one, because clients reuse their XIDs after a while.
	at := c.next
	for range c.replies {
		if at--; at < 0 {
			at = len(c.replies) - 1
		}
		p := &c.replies[at]
		if p.xid == id.XID && p.sum == id.Sum {
			return p
		}
	}
	return nil
}

// remember adds the outcome of a request.
func (r *replyCache) remember(id RequestID, node uint16, index uint64, p reply) {
	if id == (RequestID{}) {
		return
	}
	c := r.clients[id.Client]
	if c == nil {
		if len(r.clients) >= maxClients {
			r.forgetOldest()
		}
		c = &client{}
		r.clients[id.Client] = c
	}
	c.last, c.node = index, node
	p.xid, p.sum = id.XID, id.Sum
	if len(c.replies) < maxReplies {
		c.replies = append(c.replies, p)
		return
	}
	c.replies[c.next] = p
	c.next = (c.next + 1) % maxReplies
}

// reorderedReplies is how many of its client's later changes may normally overtake a change. A connection has
// that many requests in flight.
const reorderedReplies = 128

// Overtaken reports whether a change may be a copy of one whose reply was evicted, or is about to be: its client's last change came
// through another node, and its XID is no later than one of the older replies that are remembered. Clients count their XIDs up.
// This is no proof: a client that has restarted begins at any XID.
func (v *Volume) Overtaken(op *Op) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	c := v.replyCache.clients[op.ID.Client]
	if c == nil || c.node == op.Node {
		return false
	}
	for i := range len(c.replies) - reorderedReplies {
		if int32(c.replies[(c.next+i)%len(c.replies)].xid-op.ID.XID) >= 0 {
			return true
		}
	}
	return false
}

// forgetOldest evicts the client whose last mutation is the oldest. No two have the same index, so the map's
// order does not matter.
func (r *replyCache) forgetOldest() {
	var oldest uint64
	for id, c := range r.clients {
		if o := r.clients[oldest]; o == nil || c.last < o.last {
			oldest = id
		}
	}
	delete(r.clients, oldest)
}

// byAge returns the clients' ids, the one with the oldest last mutation first.
func (r *replyCache) byAge() []uint64 {
	ids := make([]uint64, 0, len(r.clients))
	for id := range r.clients {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, func(a, b uint64) int {
		return cmp.Compare(r.clients[a].last, r.clients[b].last)
	})
	return ids
}

// inOrder calls f for the replies of c, oldest first.
func (c *client) inOrder(f func(*reply)) {
	for i := range c.replies {
		f(&c.replies[(c.next+i)%len(c.replies)])
	}
}

func (r *replyCache) count() (n int) {
	for _, c := range r.clients {
		n += len(c.replies)
	}
	return n
}
