package transport

import (
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
)

// directBytes is the size from which a payload is passed to TLS without being copied. Smaller
// payloads are batched in a buffer first, which saves TLS records.
const directBytes = 32 << 10

// promptBytes is the most that a caller of Send writes inline to an idle connection. It is small
// because Send must never block.
const promptBytes = 64 << 10

// keepQueued is the capacity, in messages, of the largest queue slice that is kept for reuse.
const keepQueued = 4096

// raftQueue is the sending side of a Raft lane. One goroutine at a time writes to the connection,
// and sets writing meanwhile. Normally that is the lane's goroutine. If the connection is idle, the
// sender of a Prompt message writes inline instead, as much as the socket accepts without blocking.
// That saves waking the lane's goroutine.
type raftQueue struct {
	budget *queueBudget
	wake   chan struct{} // capacity 1: the lane's goroutine has something to write
	// These two belong to the goroutine that is writing.
	buf    []byte
	blocks [][]byte // the compressed data of each entry of a message; nil: it is sent as it is

	mu      sync.Mutex
	c       *conn // nil: not open
	writing bool
	rest    bool // the wire holds bytes that the socket did not take at once
	waiting []queued
	bytes   int // the size of the waiting messages and of those being written
	spare   []queued
	group   uint64 // the group of the last queued message
}

type queued struct {
	m Message
	p plan
}

// queueBudget bounds the bytes in the queues that share it. Each may exceed it by one message.
type queueBudget struct {
	limitBytes int64
	bytes      atomic.Int64
	congested  atomic.Bool // their link is the limit, by the latest sample of any of them
}

func newRaftQueue(budget *queueBudget) *raftQueue {
	return &raftQueue{budget: budget, wake: make(chan struct{}, 1)}
}

// count adds bytes, which may be negative, to the queue's size and to its budget. The caller holds
// q.mu.
func (q *raftQueue) count(bytes int) {
	q.bytes += bytes
	q.budget.bytes.Add(int64(bytes))
}

// send queues each message on its lane, and reports whether any was dropped.
func (p *peer) send(ms []Message) (dropped bool) {
	var pushed [len(p.queues) + spareLanes]*raftQueue
	var prompt [len(pushed)]bool
	for _, m := range ms {
		l, ok := laneOf(m.Raft.GetType())
		if !ok {
			p.log.Error("a local Raft message was sent to another node; dropped",
				"event", "message-dropped", "group", m.Group, "type", m.Raft.GetType().String())
			dropped = true
			continue
		}
		plan := planOf(m)
		if plan.bytes > MaxFrameBytes {
			p.log.Error("a Raft message is larger than a frame; dropped: bound the size of entries",
				"event", "message-dropped", "group", m.Group, "type", m.Raft.GetType().String(), "bytes", plan.bytes)
			dropped = true
			continue
		}
		i, q := int(l-1), p.queues[l-1]
		if l == bulkLane {
			if n := p.spares.choose(m.Group, q); n >= 0 {
				i, q = len(p.queues)+n, p.spares.lanes[n].queue
			}
		}
		if q.push(queued{m, plan}) {
			pushed[i], prompt[i] = q, m.Prompt
		} else {
			dropped = true
		}
	}
	for i, q := range pushed {
		if q != nil && !(prompt[i] && q.writeNow()) {
			signal(q.wake)
		}
	}
	return dropped
}

func signal(wake chan struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

func (q *raftQueue) push(one queued) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.c == nil || q.bytes > 0 && q.budget.bytes.Load()+int64(one.p.bytes) > q.budget.limitBytes {
		return false
	}
	q.count(one.p.bytes)
	q.group = one.m.Group
	q.waiting = append(q.waiting, one)
	return true
}

func (q *raftQueue) open(c *conn) {
	q.mu.Lock()
	q.c, q.rest = c, false
	q.mu.Unlock()
}

func (q *raftQueue) shut() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.c = nil
	q.waiting, q.spare = nil, nil
	q.count(-q.bytes)
}

func (q *raftQueue) read(c *conn) error { return c.watch() }

// write is the loop of the lane's goroutine. It sends all queued messages as one batch, and repeats
// until the connection closes.
func (q *raftQueue) write(c *conn) error {
	for {
		batch, ok := q.take(c)
		if !ok {
			select {
			case <-q.wake:
			case <-c.gone:
				return c.err
			}
			continue
		}
		c.wire.hold()
		err := q.encode(c, batch)
		if err == nil {
			err = c.wire.flush()
		}
		if q.sample(c); err == nil {
			err = c.renewKeysIfDue()
		}
		q.wrote(c, batch, false)
		if err != nil {
			return err
		}
	}
}

// writeNow writes the queued messages inline, without blocking. It returns false if the lane's
// goroutine must be woken to write some or all of them. It returns true if all are written, or if
// another goroutine is writing.
func (q *raftQueue) writeNow() bool {
	q.mu.Lock()
	if q.c == nil || q.writing || q.rest || q.bytes > promptBytes || len(q.waiting) == 0 || q.c.needsNewKeys() {
		busy := q.writing // the writer checks the queue again when it is done
		q.mu.Unlock()
		return busy
	}
	c, batch := q.c, q.takeLocked()
	q.mu.Unlock()
	c.wire.hold()
	err := q.encode(c, batch)
	all := false
	if err == nil {
		all, err = c.wire.flushNow()
	}
	if err != nil {
		c.fail(err)
	}
	q.sample(c)
	return !q.wrote(c, batch, !all)
}

// take makes the lane's goroutine for c the writer, and returns all queued messages. ok is false if
// there is nothing to write, or if another goroutine is writing.
func (q *raftQueue) take(c *conn) (batch []queued, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.writing || q.c != c || len(q.waiting) == 0 && !q.rest {
		return nil, false
	}
	return q.takeLocked(), true
}

func (q *raftQueue) takeLocked() []queued {
	batch := q.waiting
	q.writing = true
	q.waiting, q.spare = q.spare[:0], batch
	if cap(batch) > keepQueued {
		q.spare = nil // do not keep an unusually large slice
	}
	return batch
}

// wrote ends the caller's role as the writer, after it has written batch to c. rest means that the
// wire still holds unsent bytes. wrote reports whether there is more to write.
func (q *raftQueue) wrote(c *conn, batch []queued, rest bool) (more bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.writing = false
	if q.c == c { // the lane has not been shut or reconnected meanwhile
		for i := range batch {
			q.count(-batch[i].p.bytes)
		}
		q.rest = rest
	}
	clear(batch) // drop the references to the messages, which may be large
	return q.rest || len(q.waiting) > 0
}

func (q *raftQueue) encode(c *conn, batch []queued) error {
	q.buf = q.buf[:0]
	for _, one := range batch {
		if err := q.encodeOne(c, one); err != nil {
			return err
		}
	}
	return q.spill(c, 0)
}

func (q *raftQueue) encodeOne(c *conn, one queued) (err error) {
	if one.p.proto {
		if q.buf, err = appendProto(q.buf, one.m, one.p); err != nil {
			return err
		}
		return q.spill(c, flushBytes)
	}
	one.p.bytes -= q.compress(c, one.m.Raft.Entries)
	defer clear(q.blocks)
	q.buf = appendRaftHead(q.buf, one.m, one.p)
	for i, e := range one.m.Raft.Entries {
		if e == nil {
			e = new(raftpb.Entry)
		}
		data := q.blocks[i]
		if q.buf = appendEntryHead(q.buf, e, data); data == nil {
			data = e.Data
		}
		if len(data) < directBytes {
			q.buf = append(q.buf, data...)
			if err := q.spill(c, flushBytes); err != nil {
				return err
			}
			continue
		}
		if err := q.spill(c, 0); err != nil {
			return err
		}
		if _, err := c.tls.Write(data); err != nil {
			return err
		}
	}
	return nil
}

// compress sets q.blocks for the entries of a message, and returns how many bytes that saves.
func (q *raftQueue) compress(c *conn, entries []*raftpb.Entry) (saved int) {
	q.blocks = slices.Grow(q.blocks[:0], len(entries))[:len(entries)]
	if len(entries) == 0 || !c.compressor.begin() {
		return 0
	}
	for i, e := range entries {
		if q.blocks[i] = c.compressor.pack(e.GetData()); q.blocks[i] != nil {
			saved += len(e.Data) - len(q.blocks[i])
		}
	}
	return saved
}

// spill hands the buffer to TLS when it has more than limit bytes.
func (q *raftQueue) spill(c *conn, limit int) error {
	if len(q.buf) <= limit {
		return nil
	}
	_, err := c.tls.Write(q.buf)
	q.buf = q.buf[:0]
	if cap(q.buf) > 2*flushBytes {
		q.buf = nil // do not keep an unusually large buffer
	}
	return err
}
