package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"trinas/replica/internal/flow"

	"go.etcd.io/raft/v3/raftpb"
)

// Goal: answers of every size reach their caller, and errors arrive as *RemoteError.
func TestCall_RoundTrip(t *testing.T) {
	one, two := startPair(t)
	ctx := t.Context()
	for _, size := range []int{0, 1, 4096, directBytes - callHead, directBytes, 1 << 20, maxBodyBytes - 5} {
		whole := append([]byte("head "), bytes.Repeat([]byte("p"), size)...)
		got, err := one.Call(ctx, 2, whole[:5], nil, whole[5:])
		if err != nil || !bytes.Equal(got, whole) {
			t.Fatalf("%d bytes came back as %d, %v", len(whole), len(got), err)
		}
	}
	if _, err := one.Call(ctx, 2, make([]byte, maxBodyBytes+1)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("oversize request: %v", err)
	}
	if _, err := one.Call(ctx, 5, nil); !errors.Is(err, ErrNotConnected) {
		t.Errorf("unknown node: %v", err)
	}

	reply := func(answer []byte, err error) {
		two.seen.set(func(r *recorder) {
			r.onCall = func(_ context.Context, from NodeID, _, reply []byte) ([]byte, error) {
				if from != 1 {
					t.Errorf("call from %d", from)
				}
				if err != nil {
					return nil, err
				}
				if answer == nil {
					return nil, nil // violates the contract of Handler.Call
				}
				return append(reply, answer...), nil
			}
		})
	}
	var remote *RemoteError
	reply(nil, errors.New("no such volume"))
	if _, err := one.Call(ctx, 2); !errors.As(err, &remote) || remote.Text != "no such volume" || remote.Node != 2 {
		t.Errorf("error: %v", err)
	}
	reply(nil, errors.New(string(make([]byte, 1<<20))))
	if _, err := one.Call(ctx, 2); !errors.As(err, &remote) || len(remote.Text) != maxFailureBytes {
		t.Errorf("long error: %v", err)
	}
	reply(make([]byte, MaxFrameBytes), nil)
	if _, err := one.Call(ctx, 2); !errors.As(err, &remote) {
		t.Errorf("oversize answer: %v", err)
	}
	reply(nil, nil)
	if _, err := one.Call(ctx, 2); !errors.As(err, &remote) {
		t.Errorf("handler that appends nothing: %v", err)
	}
}

// Goal: more concurrent calls than the window holds each get their own answer. All calls that the
// window admits run concurrently, so a blocked call delays no other.
func TestCall_Concurrent(t *testing.T) {
	one, two := startPair(t)
	var running, most atomic.Int64
	release := make(chan struct{})
	two.seen.set(func(r *recorder) {
		r.onCall = func(_ context.Context, _ NodeID, req, reply []byte) ([]byte, error) {
			two.seen.note(func() { most.Store(max(most.Load(), running.Add(1))) })
			defer running.Add(-1)
			<-release
			return append(reply, req...), nil
		}
	})
	var all sync.WaitGroup
	for i := range maxCalls + 500 {
		all.Go(func() {
			want := fmt.Appendf(nil, "call %d %s", i, bytes.Repeat([]byte("x"), i*7))
			got, err := one.Call(context.Background(), 2, want)
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("call %d: %d bytes, %v", i, len(got), err)
			}
		})
	}
	two.seen.await(t, "as many calls as may run", func() bool { return most.Load() == maxCalls })
	for one.peer(2).calls.unsent() > 0 { // until the window is full
	}
	beat := plainMessage(raftpb.MessageType_MsgHeartbeat, 0)
	one.Send(2, []Message{beat})
	two.seen.await(t, "a sign that time has passed", func() bool { return len(two.seen.raft) == 1 })
	close(release)
	all.Wait()
	if most.Load() != maxCalls {
		t.Errorf("%d calls ran together, the bound is %d", most.Load(), maxCalls)
	}
	c := one.peer(2).calls
	if len(c.pending) != 0 || c.window.calls != 0 || c.window.bytes != 0 {
		t.Errorf("left behind: %d calls, window %d calls %d bytes", len(c.pending), c.window.calls, c.window.bytes)
	}
}

// unsent is how many calls can still be sent before the window is full.
func (q *caller) unsent() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return maxCalls - len(q.pending) + q.waiting.len()
}

// Goal: a cancelled call returns immediately, its handler's context is cancelled, and the lane
// keeps working.
func TestCall_Cancel(t *testing.T) {
	one, two := startPair(t)
	var began, ended atomic.Int64
	two.seen.set(func(r *recorder) {
		r.onCall = func(ctx context.Context, _ NodeID, req, reply []byte) ([]byte, error) {
			if string(req) == "quick" {
				return append(reply, req...), nil
			}
			two.seen.note(func() { began.Add(1) })
			<-ctx.Done()
			two.seen.note(func() { ended.Add(1) })
			return nil, ctx.Err()
		}
	})
	for round := range int64(3) {
		ctx, cancel := context.WithCancel(context.Background())
		var all sync.WaitGroup
		for range 600 {
			all.Go(func() {
				if _, err := one.Call(ctx, 2, make([]byte, 1000)); !errors.Is(err, context.Canceled) {
					t.Errorf("cancelled call: %v", err)
				}
			})
		}
		two.seen.await(t, "as many calls as may run", func() bool { return began.Load() == (round+1)*600 })
		cancel()
		all.Wait()
		two.seen.await(t, "the handlers' end", func() bool { return ended.Load() == began.Load() })
		if got, err := one.Call(context.Background(), 2, []byte("quick")); err != nil || string(got) != "quick" {
			t.Fatalf("call after the cancelled ones: %q, %v", got, err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := one.Call(ctx, 2, []byte("quick")); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("call with a context that has ended: %v", err)
	}
}

// Goal: a caller may reuse the request's memory as soon as Call returns, cancelled or not, and no
// two callers share memory. Method: each caller fills its requests with its own byte value, and
// clears them after the call. Every request must arrive with a single, non-zero byte value.
func TestCall_RequestMemory(t *testing.T) {
	one, two := startPair(t)
	two.seen.set(func(r *recorder) {
		r.onCall = func(_ context.Context, _ NodeID, req, reply []byte) ([]byte, error) {
			if len(bytes.Trim(req, string(req[:1]))) > 0 || req[0] == 0 {
				t.Error("a request arrived changed")
			}
			return append(reply, 1), nil
		}
	})
	var all sync.WaitGroup
	for caller := range 4 {
		all.Go(func() {
			data := make([]byte, 100_000)
			for range 200 {
				copy(data, bytes.Repeat([]byte{byte('a' + caller)}, len(data)))
				ctx, cancel := context.WithCancel(context.Background())
				go cancel()
				one.Call(ctx, 2, data)
				clear(data)
			}
		})
	}
	all.Wait()
	if _, err := one.Call(context.Background(), 2, []byte("aaa")); err != nil {
		t.Fatal(err)
	}
}

// Goal: when the connection is lost, calls that were sent fail with ErrBroken, and their handlers'
// contexts are cancelled.
func TestCall_Broken(t *testing.T) {
	one, two := startPair(t)
	served, gone := make(chan struct{}), make(chan struct{})
	two.seen.set(func(r *recorder) {
		r.onCall = func(ctx context.Context, _ NodeID, _, _ []byte) ([]byte, error) {
			close(served)
			<-ctx.Done()
			close(gone)
			return nil, ctx.Err()
		}
	})
	result := make(chan error, 1)
	go func() {
		_, err := one.Call(context.Background(), 2, []byte("request"))
		result <- err
	}()
	<-served
	two.mu.Lock()
	two.incoming[incomingKey{1, callLane}].wire.Conn.Close()
	two.mu.Unlock()
	if err := <-result; !errors.Is(err, ErrBroken) {
		t.Errorf("call over a lost connection: %v", err)
	}
	<-gone
	one.seen.awaitEvents(t, "up 2", "down 2", "up 2")
}

// Goal: a call that was never sent fails with ErrNotConnected, so that the caller can safely retry
// it elsewhere.
func TestCall_Unsent(t *testing.T) {
	q := newCaller(2, new(pool))
	q.open(nil)
	sent := q.post(flow.ID{}, [][]byte{[]byte("y")}, 1)
	q.take(nil, nil)
	c := q.post(flow.ID{}, [][]byte{[]byte("x")}, 1)
	q.shut()
	if a := <-c.done; !errors.Is(a.err, ErrNotConnected) {
		t.Errorf("unsent call: %v", a.err)
	}
	if a := <-sent.done; !errors.Is(a.err, ErrBroken) {
		t.Errorf("sent call: %v", a.err)
	}
	if q.post(flow.ID{}, nil, 0) != nil {
		t.Error("queued without a connection")
	}
}

// Goal: the window admits calls in FIFO order, within both limits. A cancelled waiter does not
// block those behind it.
func TestWindow(t *testing.T) {
	w := window{maxCalls: 3, maxBytes: 100}
	ctx := context.Background()
	w.enter(ctx, 60)
	waits := func(ctx context.Context, bytes int) chan error {
		w.mu.Lock()
		before := len(w.waiters)
		w.mu.Unlock()
		done := make(chan error, 1)
		go func() { done <- w.enter(ctx, bytes) }()
		for {
			w.mu.Lock()
			n := len(w.waiters)
			w.mu.Unlock()
			if n > before {
				return done
			}
		}
	}
	giveUp, cancel := context.WithCancel(ctx)
	large := waits(giveUp, 50)
	small := waits(ctx, 10) // fits, but is queued behind large
	cancel()
	if err := <-large; !errors.Is(err, context.Canceled) {
		t.Fatalf("who gave up: %v", err)
	}
	if err := <-small; err != nil {
		t.Fatal(err)
	}
	w.enter(ctx, 30)
	fourth := waits(ctx, 0) // the fourth call
	w.leave(60)
	if err := <-fourth; err != nil {
		t.Fatal(err)
	}
	w.leave(10)
	w.leave(30)
	w.leave(0)
	if w.calls != 0 || w.bytes != 0 || len(w.waiters) != 0 {
		t.Errorf("left behind: %d calls, %d bytes, %d waiting", w.calls, w.bytes, len(w.waiters))
	}
}

// Goal: the answer to a call that was cancelled meanwhile is not sent, nor counted twice.
func TestServer_CancelledAnswer(t *testing.T) {
	s := &server{t: &Transport{}, live: make(map[uint64]*request)}
	s.budget = window{maxCalls: 1, calls: 1, bytes: 300}
	r := &request{id: 4, body: &buffer{b: make([]byte, 100)}, cancel: func() {}}
	s.live[4], s.bytes = r, 100
	s.cancel(4)
	s.answer(r, &buffer{b: make([]byte, callHead), held: 300}) // would panic if it wrote: no connection
	if s.bytes != 0 || s.answers.len() != 0 || s.budget.calls != 0 || s.budget.bytes != 0 {
		t.Errorf("%d bytes counted, %d answers queued, %d bytes of the room taken", s.bytes, s.answers.len(), s.budget.bytes)
	}
}

// Goal: incoming requests use bounded memory, however many the peer sends, and all are answered.
// Method: 40 concurrent calls of 200 KB each, with a budget for four. The handlers block until the
// test has seen that no fifth one starts.
func TestServer_Room(t *testing.T) {
	ca := newAuthority(t, 1)
	one := startNode(t, ca.identity(1))
	const fit = 4
	two := startNode(t, ca.identity(2), func(o *Options) { o.AnsweringBytes = fit * 2 * (272 << 10) })
	let, begun := make(chan struct{}), make(chan struct{}, 40)
	two.seen.set(func(r *recorder) {
		r.onCall = func(_ context.Context, _ NodeID, req, reply []byte) ([]byte, error) {
			begun <- struct{}{}
			<-let
			return append(reply, req...), nil
		}
	})
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")
	var all sync.WaitGroup
	for i := range 40 {
		all.Go(func() {
			req := bytes.Repeat([]byte{byte(i)}, 200_000)
			got, err := one.Call(context.Background(), 2, req)
			if err != nil || !bytes.Equal(got, req) {
				t.Errorf("call %d: %v, or its answer is another's", i, err)
			}
			one.Free(got)
		})
	}
	for range fit {
		<-begun
	}
	select {
	case <-begun:
		t.Errorf("more than %d are served at once", fit)
	case <-time.After(50 * time.Millisecond):
	}
	close(let)
	all.Wait()
}

// Goal: a call with a large answer, as in a resync, is served even if it does not fit beside the
// calls that wait for it. Only one call may exceed the limit in this way.
func TestServer_LargeAnswerBesideWaitingCalls(t *testing.T) {
	ca := newAuthority(t, 1)
	one := startNode(t, ca.identity(1))
	two := startNode(t, ca.identity(2), func(o *Options) { o.AnsweringBytes = 4 << 20 })
	begun := make(chan struct{})
	two.seen.set(func(r *recorder) {
		r.onCall = func(ctx context.Context, _ NodeID, req, reply []byte) ([]byte, error) {
			if string(req) != wantsLargeAnswer {
				close(begun)
				<-ctx.Done()
			}
			return reply, nil
		}
	})
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	go one.Call(ctx, 2, make([]byte, 200_000))
	<-begun
	if _, err := one.Call(ctx, 2, []byte(wantsLargeAnswer)); err != nil {
		t.Errorf("the call with the large answer: %v", err)
	}

	w := window{maxCalls: 9, maxBytes: 100}
	if err := errors.Join(w.enter(ctx, 60), w.overdraw(ctx, 80, 1)); err != nil || w.fits(1) {
		t.Errorf("%d of 100 bytes are taken, and another call fits: %t, %v", w.bytes, w.fits(1), err)
	}
}

// Goal: a node can reconnect after it has lost a connection whose reader was waiting for the
// budget. That reader must notice the loss.
func TestServer_RoomAndLoss(t *testing.T) {
	ca := newAuthority(t, 1)
	one := startNode(t, ca.identity(1))
	two := startNode(t, ca.identity(2), func(o *Options) { o.AnsweringBytes = 1 })
	let, begun := make(chan struct{}), make(chan struct{}, 8)
	defer close(let)
	two.seen.set(func(r *recorder) {
		r.onCall = func(_ context.Context, _ NodeID, _, reply []byte) ([]byte, error) {
			begun <- struct{}{}
			<-let
			return reply, nil
		}
	})
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.seen.awaitEvents(t, "up 2")
	two.seen.awaitEvents(t, "up 1")
	for range 2 {
		go one.Call(context.Background(), 2, []byte("x"))
	}
	<-begun
	for q, sent := one.peer(2).calls, false; !sent; { // the second waits for the first
		q.mu.Lock()
		sent = len(q.pending) == 2 && q.waiting.len() == 0
		q.mu.Unlock()
	}
	one.SetPeers(nil)
	one.SetPeers(map[NodeID]string{2: two.addr()})
	one.seen.awaitEvents(t, "up 2", "down 2", "up 2")
	go one.Call(context.Background(), 2, []byte("y"))
	<-begun // over the new connection, while the first is still being served
}
