package group

import (
	"context"
	"sync"
	"sync/atomic"
)

// watermark is a monotonically increasing index that goroutines can wait for.
type watermark struct {
	index   atomic.Uint64
	waiting atomic.Int32

	mu    sync.Mutex
	rises chan struct{} // created by a waiter, and closed by the next set
}

func (w *watermark) get() uint64 { return w.index.Load() }

func (w *watermark) set(index uint64) {
	w.index.Store(index)
	if w.waiting.Load() == 0 {
		return
	}
	w.mu.Lock()
	if w.rises != nil {
		close(w.rises)
		w.rises = nil
	}
	w.mu.Unlock()
}

// wait blocks until the watermark reaches index. It returns ErrNotPrimary if ctx ends first.
func (w *watermark) wait(ctx context.Context, index uint64) error {
	if w.get() >= index {
		return nil
	}
	// Register as a waiter before checking the index again. set stores the index before it checks
	// for waiters, so no wake-up is lost.
	w.waiting.Add(1)
	defer w.waiting.Add(-1)
	for {
		w.mu.Lock()
		if w.rises == nil {
			w.rises = make(chan struct{})
		}
		rises := w.rises
		w.mu.Unlock()
		if w.get() >= index {
			return nil
		}
		select {
		case <-rises:
		case <-ctx.Done():
			return ErrNotPrimary
		}
	}
}
