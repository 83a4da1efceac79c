package nbd

import (
	"encoding/binary"
	"fmt"
	"net"
	"runtime"
	"sync"
	"time"
)

// output is a connection's queue of replies.
type output struct {
	mu      sync.Mutex
	replies []*request // queued for sending, in the order in which they finished
	spare   []*request // the previous replies slice, kept for reuse
	writing bool       // a goroutine is in flush

	// The goroutine in flush owns these fields.
	vector   [][]byte    // the buffers for one system call
	unsent   net.Buffers // the unwritten part of vector
	deadline time.Time   // the current write deadline
}

// hugeReplyBytes is the size from which a reply is sent immediately, without waiting to be batched
// with others. nfsgw/rpc gives the reason.
const hugeReplyBytes = 128 << 10

// send queues a reply. If no other goroutine is writing, the caller becomes the writer. It writes
// its own reply, and all replies that are queued in the meantime. There is thus one writer at a
// time, and a single request needs no hand-off to another goroutine.
func (c *Conn) send(r *request) {
	huge := r.kind == cmdRead && r.length >= hugeReplyBytes
	c.out.mu.Lock()
	c.out.replies = append(c.out.replies, r)
	if c.out.writing {
		c.out.mu.Unlock()
		return
	}
	c.out.writing = true
	c.out.mu.Unlock()
	if !huge && c.working.Load() > 0 {
		// Requests that arrive together tend to finish together. Yield, so that one system call
		// sends all their replies.
		runtime.Gosched()
	}
	c.flush()
}

// flush writes replies until none are queued.
func (c *Conn) flush() {
	o := &c.out
	for {
		o.mu.Lock()
		batch := o.replies
		if len(batch) == 0 {
			o.writing = false
			o.mu.Unlock()
			return
		}
		o.replies = o.spare[:0]
		o.mu.Unlock()
		if c.ctx.Err() == nil { // else the connection is closed, or about to be
			if err := c.write(batch); err != nil {
				c.end(fmt.Errorf("send replies: %w", err))
			}
		}
		for i, r := range batch {
			batch[i] = nil
			r.free()
			c.requests.Done()
		}
		o.mu.Lock()
		o.spare = batch[:0]
		o.mu.Unlock()
	}
}

// write sends the replies, in one system call if the socket buffer has enough space.
func (c *Conn) write(batch []*request) error {
	o := &c.out
	// Setting a deadline updates a timer, so extend it only after half of the timeout has passed.
	if now := time.Now(); o.deadline.Sub(now) < c.server.opt.ReplyTimeout/2 {
		o.deadline = now.Add(c.server.opt.ReplyTimeout)
		if err := c.nc.SetWriteDeadline(o.deadline); err != nil {
			return err
		}
	}
	v := o.vector[:0]
	for _, r := range batch {
		v = append(v, r.reply())
	}
	o.vector = v
	var err error
	if len(v) == 1 {
		_, err = c.nc.Write(v[0])
	} else {
		o.unsent = v
		_, err = o.unsent.WriteTo(c.nc)
	}
	clear(v)
	return err
}

// reply returns the encoded reply to r. A success without data uses a simple reply, which is
// allowed for every command except a READ with structured replies.
func (r *request) reply() []byte {
	structured := r.conn.structured
	switch {
	case r.errno != 0 && structured:
		putError(r.head[:], r.cookie, r.errno)
		return r.head[:errorBytes]
	case r.errno == 0 && r.kind == cmdBlockStatus:
		return r.status()
	case r.errno == 0 && r.kind == cmdRead && structured && r.length == 0:
		putChunk(r.head[:], chunkNone, r.cookie, 0)
		return r.head[:chunkBytes]
	case r.errno == 0 && r.kind == cmdRead && structured:
		b := r.buf.mem[Headroom-dataBytes : Headroom+int(r.length)]
		putData(b, r.cookie, r.offset, int(r.length))
		return b
	case r.errno == 0 && r.kind == cmdRead && r.length > 0:
		b := r.buf.mem[Headroom-simpleBytes : Headroom+int(r.length)]
		putSimple(b, r.cookie, 0)
		return b
	}
	putSimple(r.head[:], r.cookie, r.errno)
	return r.head[:simpleBytes]
}

// status returns the encoded reply to BLOCK_STATUS:
//
//	| chunk 20 | context 4 | descriptors |
func (r *request) status() []byte {
	if len(r.extents.out) == 0 {
		// The reply needs at least one extent. "Allocated" is always a safe answer.
		r.extents.Add(int64(r.length), 0)
	}
	b := r.buf.mem[Headroom-chunkBytes-4 : Headroom+len(r.extents.out)]
	putChunk(b, chunkStatus, r.cookie, len(b)-chunkBytes)
	binary.BigEndian.PutUint32(b[chunkBytes:], allocationID)
	return b
}
