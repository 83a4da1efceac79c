package transport

import (
	"context"
	"testing"
)

// Goal: the writer of a stalled connection holds little memory for abandoned calls. Method: ten
// callers send a quarter of a batch each. The writer takes one batch, and then all callers cancel.
func TestCaller_GivenUp(t *testing.T) {
	q := newCaller(2, &pool{})
	q.open(nil)
	ctx, cancel := context.WithCancel(t.Context())
	const callers = 10
	ended := make(chan error)
	for range callers {
		go func() {
			_, err := q.call(ctx, [][]byte{make([]byte, takeBytes/4)})
			ended <- err
		}()
	}
	for {
		q.mu.Lock()
		n := q.waiting.len()
		q.mu.Unlock()
		if n == callers {
			break
		}
	}
	requests, _ := q.take(nil, nil)
	bytes := 0
	for _, b := range requests {
		bytes += len(b.b)
	}
	if len(requests) == 0 || bytes > takeBytes {
		t.Errorf("the writer took %d requests of %d bytes together", len(requests), bytes)
	}
	cancel()
	for range callers {
		if err := <-ended; err != context.Canceled {
			t.Error(err)
		}
	}
	if _, cancels := q.take(nil, nil); q.waiting.len() != 0 || len(cancels) != len(requests) {
		t.Errorf("%d calls still wait, %d of %d are cancelled", q.waiting.len(), len(cancels), len(requests))
	}
	// A request that is larger than takeBytes forms a batch of its own.
	go q.call(t.Context(), [][]byte{make([]byte, takeBytes+1)})
	for {
		if requests, _ := q.take(nil, nil); len(requests) == 1 {
			break
		}
	}
	q.shut()
}
