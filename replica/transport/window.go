package transport

import (
	"context"
	"slices"
	"sync"
)

// window bounds the number and the bytes of the unanswered calls to or from one node. Waiters are
// admitted in FIFO order. If no other call is in flight, a call is admitted regardless of its size.
type window struct {
	maxCalls, maxBytes int

	mu      sync.Mutex
	calls   int
	bytes   int
	waiters []*waiter
}

type waiter struct {
	bytes int
	need  int           // the part of bytes that has to fit
	in    chan struct{} // closed when the waiter is admitted
}

// enter waits for space.
func (w *window) enter(ctx context.Context, bytes int) error { return w.overdraw(ctx, bytes, bytes) }

// overdraw is like enter, but waits only until need bytes fit. Other calls then wait while the
// limit is exceeded, so at most one call exceeds it.
func (w *window) overdraw(ctx context.Context, bytes, need int) error {
	w.mu.Lock()
	if len(w.waiters) == 0 && w.fits(need) {
		w.calls++
		w.bytes += bytes
		w.mu.Unlock()
		return nil
	}
	me := &waiter{bytes: bytes, need: need, in: make(chan struct{})}
	w.waiters = append(w.waiters, me)
	w.mu.Unlock()

	select {
	case <-me.in:
		return nil
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := slices.Index(w.waiters, me); i >= 0 {
		w.waiters = slices.Delete(w.waiters, i, i+1)
	} else {
		w.calls--
		w.bytes -= bytes
	}
	w.admit() // calls that waited behind a large one may now fit
	return ctx.Err()
}

// leave releases a call that enter or overdraw has admitted.
func (w *window) leave(bytes int) {
	w.mu.Lock()
	w.calls--
	w.bytes -= bytes
	w.admit()
	w.mu.Unlock()
}

// resize changes the limit on bytes.
func (w *window) resize(maxBytes int) {
	w.mu.Lock()
	w.maxBytes = maxBytes
	w.mu.Unlock()
}

func (w *window) fits(bytes int) bool {
	return w.calls == 0 || w.calls < w.maxCalls && w.bytes+bytes <= w.maxBytes
}

func (w *window) admit() {
	for len(w.waiters) > 0 && w.fits(w.waiters[0].need) {
		w.calls++
		w.bytes += w.waiters[0].bytes
		close(w.waiters[0].in)
		w.waiters = slices.Delete(w.waiters, 0, 1)
	}
}

// CallCost returns how much of shareBytes a call with a small answer takes until it is answered.
// shareBytes is the caller's part of the other node's Options.AnsweringBytes. The result also
// accounts for the limit on the number of calls.
func CallCost(requestBytes, shareBytes int) int {
	return CallCostWithAnswer(requestBytes, 0, shareBytes)
}

// CallCostWithAnswer is CallCost for a call whose answer may take answerBytes (Handler.AnswerBytes).
func CallCostWithAnswer(requestBytes, answerBytes, shareBytes int) int {
	return max(poolRound(requestBytes)+poolRound(callHead+answerBytes), shareBytes/maxCalls)
}
