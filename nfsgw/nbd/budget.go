package nbd

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// budget bounds a connection's requests in flight. One goroutine acquires, and any may release.
//
// Invariant: every connection can make progress, because a request is admitted regardless of the
// limits if its connection has no other in flight. Each connection may therefore exceed its own
// limit and the shared limit by one request of up to Info.MaxPayload. A longer request waits until
// it fits into the shared limit, or until no other request holds memory.
type budget struct {
	maxRequests  int
	maxBytes     int64
	sharedBudget *sharedBudget
	freed        chan struct{} // signals a release to the waiting reader; holds one signal

	mu       sync.Mutex
	requests int
	bytes    int64
	waiting  bool
}

// leastBytes is how much a connection may have in flight regardless of the shared limit. It thus keeps a
// deep queue of small requests while the guests of a slow volume hold all other memory.
const leastBytes = 1 << 20

// hangUpCheckPeriod is how often a reader that waits for the budget checks whether its client has
// disconnected. It is not reading, so it would not notice otherwise.
const hangUpCheckPeriod = time.Second

// admit reserves n bytes for a request, unless Stop was called before the budgets had the space.
func (c *Conn) admit(n int64) error {
	if err := c.reserve(n); err != nil {
		return err
	}
	select {
	case <-c.stop:
		c.budget.release(n)
		return errStopped
	default:
		return nil
	}
}

// reserve waits until the budgets have space for a request of n bytes, and takes it.
func (c *Conn) reserve(n int64) error {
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
	r.waiting = !first && (r.requests >= r.maxRequests || r.bytes+n > r.maxBytes) || !r.sharedBudget.take(n, first && usual || r.bytes+n <= budgetFor(leastBytes))
	if r.waiting {
		return false
	}
	r.requests++
	r.bytes += n
	return true
}

// release frees the reservation of a request of n bytes.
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

// wake makes the waiting reader try again.
func (r *budget) wake() {
	select {
	case r.freed <- struct{}{}:
	default:
	}
}

// sharedBudget bounds the memory of the requests of all connections.
type sharedBudget struct {
	limit int64
	bytes atomic.Int64

	// A waiter increments waiters before it tries again, and release loads waiters after it has
	// freed memory. At least one of them sees the other's change, so no wake-up is lost.
	waiters atomic.Int32
	mu      sync.Mutex
	budgets map[*budget]struct{} // the budgets whose readers are waiting
}

// take reserves n bytes and reports whether it did. It succeeds if they fit into the limit, if
// nothing is reserved, or if anyway is set.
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
