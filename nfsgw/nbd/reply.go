package nbd

import (
	"encoding/binary"
	"fmt"
	"net"
	"runtime"
	"sync"
	"time"
)

// output is what a connection has to send.
type output struct {
	mu      sync.Mutex
	replies []*request // finished, in the order in which they finished
	spare   []*request // the slice that replies had before
	writing bool       // a goroutine is in flush

	// flush's:
	vector   [][]byte    // what goes out in one system call
	unsent   net.Buffers // what of vector has not been written
	deadline time.Time   // the write deadline in force
}

// hugeReplyBytes: a reply from this size on does not wait for company, as in nfsgw/rpc.
const hugeReplyBytes = 128 << 10

// send queues a reply. Whoever finds nobody writing writes, its own reply and all that others queue
// meanwhile: one writer at a time, and no hand-off when there is one request.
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
		runtime.Gosched() // requests that came together end together: let them leave together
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

// write sends the replies in one system call, if the socket takes them.
func (c *Conn) write(batch []*request) error {
	o := &c.out
	// Setting a deadline costs a timer: it is moved only when half of it has passed.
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

// reply returns a request's. Successes without data are simple replies, which are always allowed.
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

// status is the answer to BLOCK_STATUS:
//
//	| chunk 20 | context 4 | descriptors |
func (r *request) status() []byte {
	if len(r.extents.out) == 0 {
		r.extents.Add(int64(r.length), 0) // nothing is known; at least one is needed
	}
	b := r.buf.mem[Headroom-chunkBytes-4 : Headroom+len(r.extents.out)]
	putChunk(b, chunkStatus, r.cookie, len(b)-chunkBytes)
	binary.BigEndian.PutUint32(b[chunkBytes:], allocationID)
	return b
}
