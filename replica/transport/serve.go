package transport

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"trinas/replica/internal/flow"
)

// server is the server side of one connection of the call lane.
type server struct {
	t   *Transport
	c   *conn
	ctx context.Context // ends with the connection

	writeMu sync.Mutex // held while answers are written, or the keys are renewed
	buf     []byte

	// budget bounds the memory of calls, from when a request is read until its answer is written.
	// Each call holds the buffer of its request and one for its answer. While the budget is
	// exhausted, no further request is read.
	budget window

	mu      sync.Mutex
	live    map[uint64]*request // unanswered and not cancelled
	bytes   int                 // the total size of the requests in live
	answers fairQueue[*buffer]
	writing bool // a goroutine is writing answers
	ended   bool
}

type request struct {
	id     uint64
	flags  byte
	body   *buffer
	answer int // the expected maximum size of its answer
	held   int // the bytes that it holds in server.budget
	ctx    context.Context
	cancel context.CancelFunc
}

// serveCalls answers one connection's calls until it is gone.
func (t *Transport) serveCalls(c *conn) error {
	ctx, cancel := context.WithCancel(t.ctx)
	s := &server{t: t, c: c, ctx: ctx, live: make(map[uint64]*request)}
	s.budget.maxCalls = maxCalls
	t.running.Go(func() { // read may be waiting for the budget, and would miss the close
		<-c.gone
		cancel()
	})
	err := s.read()
	c.fail(err)
	s.mu.Lock()
	s.ended = true
	s.answers = fairQueue[*buffer]{}
	s.mu.Unlock()
	return err
}

func (s *server) read() error {
	for {
		h, err := s.c.readCallHead()
		switch {
		case err == errRenewal:
			s.writeMu.Lock()
			err = s.c.answerRenewal()
			s.writeMu.Unlock()
		case err != nil:
		case h.kind == kindRequest:
			err = s.accept(h)
		case h.kind == kindCancel && h.wireBytes == 0:
			s.cancel(h.id)
		default:
			err = fmt.Errorf("%w: kind %d, %d bytes instead of a request", errGarbage, h.kind, h.wireBytes)
		}
		if err != nil {
			return err
		}
	}
}

// accept reads a request and starts a goroutine to serve it. The calling node must limit its
// unanswered calls, and is disconnected if it does not.
func (s *server) accept(h callHeader) error {
	id, size := h.id, h.bodyBytes
	s.mu.Lock()
	excess := len(s.live) >= maxCalls || s.bytes+size > maxCallBytes
	_, again := s.live[id]
	s.mu.Unlock()
	if excess || again {
		return fmt.Errorf("%w: it sent more calls than it may, or one call twice", errGarbage)
	}
	r := &request{id: id, flags: h.flags, body: s.t.pool.get(size)}
	r.body.b = r.body.b[:size]
	if err := s.c.readCallBody(h, r.body.b); err != nil {
		return err
	}
	r.answer = callHead + s.t.opt.Handler.AnswerBytes(r.body.b)
	r.held = cap(r.body.b) + poolRound(r.answer)
	s.budget.resize(s.t.answeringShare())
	// A call with a large answer needs space only for its request, and may overdraw the budget. A
	// resync fetches more at a time than blocked writes leave free, and those writes may be waiting
	// for the resync.
	need := r.held
	if r.answer > 2*size {
		need = cap(r.body.b)
	}
	if err := s.budget.overdraw(s.ctx, r.held, need); err != nil {
		return err
	}
	r.ctx, r.cancel = context.WithCancel(s.ctx)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.live[id] = r
	s.bytes += size
	s.t.running.Go(func() { s.serve(r) })
	return nil
}

func (s *server) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.live[id]
	if r == nil {
		return // answered already
	}
	r.cancel()
	s.forget(r)
}

func (s *server) forget(r *request) {
	delete(s.live, r.id)
	s.bytes -= len(r.body.b)
}

// serve answers r.
func (s *server) serve(r *request) {
	growStack()
	reply := s.t.pool.get(r.answer)
	body, err := s.t.opt.Handler.Call(r.ctx, s.c.node, r.body.b, append(reply.b, make([]byte, callHead)...))
	r.cancel()
	if err == nil && len(body)-callHead > maxBodyBytes {
		err = fmt.Errorf("answer of %d bytes: %w", len(body)-callHead, ErrTooLarge)
	}
	if err == nil && len(body) < callHead {
		err = errors.New("the handler did not append its answer")
	}
	kind := byte(kindAnswer)
	if err != nil {
		text := err.Error()
		kind, body = kindFailure, append(reply.b[:0], make([]byte, callHead)...)
		body = append(body, text[:min(len(text), maxFailureBytes)]...)
	}
	appendCallHead(body[:0], kind, r.id, len(body)-callHead)
	body[callFlagsOffset] = r.flags & callHasOneImage
	reply.b, reply.held = body, r.held
	s.answer(r, reply)
}

// gatherAbove is the number of unanswered calls above which a writer first lets other goroutines queue their frames.
const gatherAbove = 2

// answer queues an answer, unless the call was cancelled or the connection has ended. It then
// writes the queued answers itself, unless another goroutine is writing. At queue depth 1, that
// saves waking a writer.
func (s *server) answer(r *request, reply *buffer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wanted := s.live[r.id] == r && !s.ended
	if wanted {
		s.forget(r)
	}
	s.t.pool.put(r.body)
	if !wanted {
		s.free(reply)
		return
	}
	s.answers.push(reply, flow.ID{}, len(reply.b))
	if s.writing {
		return
	}
	s.writing = true
	if len(s.live) > gatherAbove {
		s.mu.Unlock()
		runtime.Gosched() // calls that have ended together share one write
		s.mu.Lock()
	}
	for s.answers.len() > 0 && !s.ended {
		batch := s.answers.take(nil)
		s.mu.Unlock()
		err := s.write(batch)
		s.mu.Lock()
		if err != nil {
			s.c.fail(err) // read then fails, and serveCalls cleans up
			break
		}
	}
	s.writing = false
}

// free returns an answer's buffer to the pool, and releases the call's part of the budget.
func (s *server) free(reply *buffer) {
	held := reply.held
	s.t.pool.put(reply)
	s.budget.leave(held)
}

func (s *server) write(batch []*buffer) (err error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.buf, err = s.c.writeCalls(s.buf[:0], batch)
	for _, b := range batch {
		s.free(b)
	}
	return err
}
