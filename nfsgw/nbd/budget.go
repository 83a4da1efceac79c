package nbd

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// budget bounds a connection's requests in flight. One goroutine acquires, and any may release.
//
// Invariant: somebody can always continue, since a request is let in when its connection has no other,
// whatever it takes. So each connection may exceed the limits, its own and that of all, by one
// request of Info.MaxPayload. A longer one waits until it fits into the limit of all, or is alone.
type budget struct {
	maxRequests  int
	maxBytes     int64
	sharedBudget *sharedBudget
	freed        chan struct{} // one is in it when something was given back while somebody waited

	mu       sync.Mutex
	requests int
	bytes    int64
	waiting  bool
}

// hangUpCheckPeriod is how often a reader that waits looks whether its client has left, which it would have
// seen when reading.
const hangUpCheckPeriod = time.Second

// admit waits for space for a request with n bytes.
func (c *Conn) admit(n int64) error {
	usual := n <= budgetFor(int(c.info.MaxPayload))
	if c.budget.try(n, usual) {
		return nil
	}
	c.budget.sharedBudget.watch(&c.budget)
	defer c.budget.sharedBudget.unwatch(&c.budget)
	look := time.NewTicker(hangUpCheckPeriod)
	defer look.Stop()
	for !c.budget.try(n, usual) {
		select {
		case <-c.budget.freed:
		case <-c.stop:
			return errStopped
		case <-c.ctx.Done():
			return c.ctx.Err()
		case <-look.C:
			if c.HungUp() {
				return io.ErrUnexpectedEOF
			}
		}
	}
	return nil
}

func (r *budget) try(n int64, usual bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := r.requests == 0
	r.waiting = !first && (r.requests >= r.maxRequests || r.bytes+n > r.maxBytes) || !r.sharedBudget.take(n, first && usual)
	if r.waiting {
		return false
	}
	r.requests++
	r.bytes += n
	return true
}

// release returns what a request took.
func (r *budget) release(n int64) {
	r.mu.Lock()
	r.requests--
	r.bytes -= n
	waiting := r.waiting
	r.mu.Unlock()
	if waiting {
		r.wake()
	}
	r.sharedBudget.release(n)
}

// wake has the one who waits try again.
func (r *budget) wake() {
	select {
	case r.freed <- struct{}{}:
	default:
	}
}

// sharedBudget is what the requests of all connections take.
type sharedBudget struct {
	limit int64
	bytes atomic.Int64

	// Who waits says so before it tries again, and who gives looks for that afterwards: one of them
	// sees the other.
	waiters atomic.Int32
	mu      sync.Mutex
	budgets map[*budget]struct{} // of those who wait
}

// take takes n bytes if they are there or nobody has any, or in any case.
func (t *sharedBudget) take(n int64, anyway bool) bool {
	for {
		have := t.bytes.Load()
		if n > 0 && have > 0 && !anyway && have+n > t.limit {
			return false
		}
		if t.bytes.CompareAndSwap(have, have+n) {
			return true
		}
	}
}

func (t *sharedBudget) release(n int64) {
	t.bytes.Add(-n)
	if t.waiters.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for r := range t.budgets {
		r.wake()
	}
}

func (t *sharedBudget) watch(r *budget) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.budgets == nil {
		t.budgets = map[*budget]struct{}{}
	}
	t.budgets[r] = struct{}{}
	t.waiters.Add(1)
}

func (t *sharedBudget) unwatch(r *budget) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.budgets, r)
	t.waiters.Add(-1)
}
