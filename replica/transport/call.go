package transport

import (
	"context"
	"fmt"
	"runtime"
	"sync"

	"trinas/replica/internal/flow"
)

// caller is the client side of the call lane to one node.
type caller struct {
	node   NodeID
	pool   *pool
	window window
	wake   chan struct{} // capacity 1
	// These two are owned by the writer goroutine.
	buf   []byte
	taken []*pendingCall

	mu      sync.Mutex
	isOpen  bool
	lastID  uint64
	pending map[uint64]*pendingCall // unanswered
	waiting fairQueue[*pendingCall] // the pending calls that have not been sent yet
	cancels []uint64                // IDs of calls abandoned after sending; at most maxCalls
}

type pendingCall struct {
	id      uint64
	request *buffer // nil once the writer has taken it
	done    chan answer
}

type answer struct {
	body []byte
	err  error
}

func newCaller(node NodeID, pool *pool) *caller {
	return &caller{
		node:    node,
		pool:    pool,
		window:  window{maxCalls: maxCalls, maxBytes: maxCallBytes},
		wake:    make(chan struct{}, 1),
		pending: make(map[uint64]*pendingCall),
	}
}

func (q *caller) call(ctx context.Context, parts [][]byte) ([]byte, error) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	if size > maxBodyBytes {
		return nil, fmt.Errorf("call node %d: request of %d bytes: %w", q.node, size, ErrTooLarge)
	}
	if err := q.window.enter(ctx, size); err != nil {
		return nil, err
	}
	defer q.window.leave(size)
	c := q.post(flow.Of(ctx), parts, size)
	if c == nil {
		return nil, fmt.Errorf("call node %d: %w", q.node, ErrNotConnected)
	}
	select {
	case a := <-c.done:
		return a.body, a.err
	case <-ctx.Done():
	}
	if q.abandon(c) {
		return nil, ctx.Err()
	}
	a := <-c.done
	return a.body, a.err
}

// post queues a request. It returns nil if the lane is not connected.
func (q *caller) post(image flow.ID, parts [][]byte, size int) *pendingCall {
	q.mu.Lock()
	isOpen := q.isOpen
	q.mu.Unlock()
	if !isOpen {
		return nil // avoids copying the parts
	}
	c := &pendingCall{request: q.pool.get(callHead + size), done: make(chan answer, 1)}
	body := append(c.request.b, make([]byte, callHead)...)
	for _, part := range parts {
		body = append(body, part...)
	}
	c.request.b = body

	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.isOpen {
		q.pool.put(c.request)
		return nil
	}
	q.lastID++
	c.id = q.lastID
	appendCallHead(body[:0], kindRequest, c.id, size)
	if image != (flow.ID{}) {
		body[callFlagsOffset] = callHasOneImage
	}
	q.pending[c.id] = c
	q.waiting.push(c, image, len(body))
	signal(q.wake)
	return c
}

// abandon removes a pending call. It returns false if the call already has its result.
func (q *caller) abandon(c *pendingCall) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending[c.id] != c {
		return false
	}
	delete(q.pending, c.id)
	if c.request == nil {
		q.cancels = append(q.cancels, c.id)
		signal(q.wake)
		return true
	}
	q.pool.put(c.request)
	q.waiting.remove(c)
	return true
}

func (q *caller) open(*conn) {
	q.mu.Lock()
	q.isOpen = true
	q.mu.Unlock()
}

// shut fails all pending calls. Those that were sent get ErrBroken, because they may have been
// executed.
func (q *caller) shut() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isOpen = false
	for id, c := range q.pending {
		err := ErrBroken
		if c.request != nil {
			q.pool.put(c.request)
			err = ErrNotConnected
		}
		c.done <- answer{err: fmt.Errorf("call node %d: %w", q.node, err)}
		delete(q.pending, id)
	}
	q.waiting, q.cancels = fairQueue[*pendingCall]{}, nil
}

func (q *caller) write(c *conn) error {
	var requests []*buffer
	var cancels []uint64
	for {
		requests, cancels = q.take(requests[:0], cancels[:0])
		if len(requests)+len(cancels) == 0 {
			select {
			case <-q.wake:
				if q.unanswered() > gatherAbove {
					runtime.Gosched()
				}
			case <-c.gone:
				return c.err
			}
			continue
		}
		if err := q.send(c, requests, cancels); err != nil {
			return err
		}
		for i, b := range requests {
			q.pool.put(b)
			requests[i] = nil
		}
		if err := c.renewKeysIfDue(); err != nil {
			return err
		}
	}
}

// take appends the next batch of queued requests to requests, and all queued cancellations to
// cancels. A request counts as sent from then on.
func (q *caller) take(requests []*buffer, cancels []uint64) ([]*buffer, []uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken = q.waiting.take(q.taken[:0])
	for _, c := range q.taken {
		requests = append(requests, c.request)
		c.request = nil
	}
	clear(q.taken)
	cancels = append(cancels, q.cancels...)
	q.cancels = q.cancels[:0]
	return requests, cancels
}

// send writes the cancellations before the requests. The other node limits the number of unanswered
// calls, and a new request may use the slot of a cancelled one.
func (q *caller) send(c *conn, requests []*buffer, cancels []uint64) error {
	q.buf = q.buf[:0]
	for _, id := range cancels {
		q.buf = appendCallHead(q.buf, kindCancel, id, 0)
	}
	var err error
	q.buf, err = c.writeCalls(q.buf, requests)
	return err
}

// smallAnswerBytes is the size up to which an answer is allocated directly instead of from the
// pool. The caller gains nothing by passing such an answer to Free.
const smallAnswerBytes = 4 << 10

// read receives answers. It discards the answers to abandoned calls.
func (q *caller) read(c *conn) error {
	for {
		h, err := c.readCallHead()
		if err == errRenewal {
			if err = c.finishRenewal(); err == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		if h.kind != kindAnswer && h.kind != kindFailure {
			return fmt.Errorf("%w: kind %d instead of an answer", errGarbage, h.kind)
		}
		if !q.asked(h.id) {
			if _, err := c.in.Discard(h.wireBytes); err != nil {
				return err
			}
			continue
		}
		var body []byte
		if h.bodyBytes <= smallAnswerBytes {
			body = make([]byte, h.bodyBytes)
		} else {
			body = q.pool.get(h.bodyBytes).b[:h.bodyBytes]
		}
		if err := c.readCallBody(h, body); err != nil {
			return err
		}
		a := answer{body: body}
		if h.kind == kindFailure {
			a = answer{err: &RemoteError{Node: q.node, Text: string(body)}}
		}
		q.finish(h.id, a)
	}
}

func (q *caller) unanswered() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending)
}

func (q *caller) asked(id uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	c := q.pending[id]
	return c != nil && c.request == nil
}

func (q *caller) finish(id uint64, a answer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if c := q.pending[id]; c != nil {
		delete(q.pending, id)
		c.done <- a // capacity 1
	}
}
