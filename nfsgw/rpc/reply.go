package rpc

import (
	"encoding/binary"
	"runtime"
	"time"
)

// Reply is where a handler puts its results.
type Reply struct {
	// Body holds the XDR-encoded results. It starts empty, and the handler appends to it. Appending
	// beyond its capacity works but allocates, so call Reserve first.
	Body []byte

	out   *buffer
	pools *pools
}

// Reserve makes space for n bytes in Body, which must still be empty.
func (r *Reply) Reserve(n int) {
	if replyBytes+n > len(r.out.mem) {
		r.pools.put(r.out)
		r.out = r.pools.get(replyBytes + n)
	}
	r.Body = r.out.mem[replyBytes:replyBytes]
}

// inPlace reports whether Body directly follows the header in the reply's buffer.
func (r *Reply) inPlace() bool {
	return cap(r.Body) > 0 && &r.Body[:1][0] == &r.out.mem[replyBytes]
}

// hugeReplyBytes is the size from which a reply is sent immediately, without waiting to be batched
// with others. The cost of a system call is negligible at that size, and the client can receive the
// reply while others are prepared. READs of 1 MiB thus reach 1.8 to 2.3 times the speed of
// nfs-ganesha, compared with 0.6 to 1.0 times if they wait.
const hugeReplyBytes = 128 << 10

// send queues a reply. If no other goroutine is writing, the caller becomes the writer. It writes
// its own reply, and all replies that are queued in the meantime. There is thus one writer at a
// time, and a single request needs no hand-off to another goroutine.
func (c *conn) send(r *request) {
	huge := len(r.Body) >= hugeReplyBytes
	c.mu.Lock()
	c.replies = append(c.replies, r)
	if c.writing {
		c.mu.Unlock()
		return
	}
	c.writing = true
	c.mu.Unlock()
	if !huge && c.budget.busy() > 1 {
		// Requests that were committed together finish together. Yield, so that the others can
		// queue their replies and one system call sends them all. At a queue depth of 16, a 4 KiB
		// READ then takes 3.7 us instead of 5.4, and a WRITE 5.3 instead of 7.1.
		runtime.Gosched()
	}
	c.flush()
}

// flush writes replies until none are queued.
func (c *conn) flush() {
	for {
		c.mu.Lock()
		batch := c.replies
		if len(batch) == 0 {
			c.writing = false
			c.mu.Unlock()
			return
		}
		c.replies = c.spare[:0]
		c.mu.Unlock()
		c.unlist(batch...)
		if !c.gone.Load() {
			if err := c.write(batch); err != nil {
				c.server.opt.Log.Debug("cannot send replies", "client", c.remote.String(), "error", err)
				c.close()
			}
		}
		for i, r := range batch {
			batch[i] = nil
			bytes, held, pauses := r.bytes, r.held, r.pauses
			c.server.free(r)
			c.finish(bytes, held, pauses)
			c.requests.Done()
		}
		c.mu.Lock()
		c.spare = batch[:0]
		c.mu.Unlock()
	}
}

// write sends the replies, in one system call if the socket buffer has enough space.
func (c *conn) write(batch []*request) error {
	// Setting a deadline updates a timer, so extend it only after half of the timeout has passed.
	if now := time.Now(); c.deadline.Sub(now) < c.server.opt.WriteTimeout/2 {
		c.deadline = now.Add(c.server.opt.WriteTimeout)
		if err := c.nc.SetWriteDeadline(c.deadline); err != nil {
			return err
		}
	}
	v := c.vector[:0]
	for _, r := range batch {
		if !r.unanswered {
			v = r.appendTo(v)
		}
	}
	c.vector = v
	var err error
	if len(v) == 1 {
		_, err = c.nc.Write(v[0])
	} else { // several buffers, or none
		c.unsent = v
		_, err = c.unsent.WriteTo(c.nc)
	}
	clear(v)
	return err
}

// appendTo appends the parts of a reply, the record mark first.
func (r *request) appendTo(v [][]byte) [][]byte {
	mem, body := r.out.mem, r.Body
	switch {
	case cap(body) > 0 && &body[:1][0] == &mem[markBytes]: // denied
		binary.BigEndian.PutUint32(mem, lastFragment|uint32(len(body)))
		return append(v, mem[:markBytes+len(body)])
	case len(body) == 0 || r.inPlace():
		binary.BigEndian.PutUint32(mem, lastFragment|uint32(replyBytes-markBytes+len(body)))
		return append(v, mem[:replyBytes+len(body)])
	}
	binary.BigEndian.PutUint32(mem, lastFragment|uint32(replyBytes-markBytes+len(body)))
	return append(v, mem[:replyBytes], body)
}
