// Package admit decides when a write may enter a volume's log. It bounds the bytes in flight, keeps
// large writes and busy images from delaying the others, and lets merges and repairs hold an image back.
//
// It must never fail a write or change the order of those that wait. Floor 2.
package admit

import (
	"sync"
	"sync/atomic"
	"time"
)

// Budget bounds the bytes of a group's proposals in flight, from their admission until they are
// applied or abandoned. Large proposals have a lower, adaptive limit (largewrites.go).
type Budget struct {
	limitBytes  int
	largeTarget func() time.Duration
	count       atomic.Int64 // of reservations

	mu    sync.Mutex
	bytes int
	large largeWriteThrottle // the part of bytes that large proposals hold
	freed sync.Cond          // signalled when bytes decreases
}

// Init sets the limit. largeTarget returns the latency that large proposals may have.
func (b *Budget) Init(limitBytes int, largeTarget func() time.Duration) {
	b.limitBytes, b.largeTarget, b.freed.L = limitBytes, largeTarget, &b.mu
}

// Reserve waits until a proposal fits, which it always does alone. The wait ends at the latest with the
// leadership, which releases all reservations. For a large proposal, it returns the bytes of all large
// ones in flight, and otherwise 0.
func (b *Budget) Reserve(bytes int) (large int) {
	b.mu.Lock()
	if bytes >= LargeBytes {
		admitted := b.large.enter(bytes)
		b.mu.Unlock()
		large = <-admitted
		b.mu.Lock()
	}
	for b.bytes > 0 && b.bytes+bytes > b.limitBytes {
		b.freed.Wait()
	}
	b.bytes += bytes
	b.mu.Unlock()
	b.count.Add(1)
	return large
}

// Learn adapts the limit for large proposals, before the Release of one that was applied. large is the
// result of its Reserve, and took is the time since it was assigned its index.
func (b *Budget) Learn(large int, took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.large.learn(large, b.limitBytes, took, b.largeTarget())
}

// Release ends one reservation.
func (b *Budget) Release(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes -= bytes
	if bytes >= LargeBytes {
		b.large.leave(bytes)
	}
	b.count.Add(-1)
	b.freed.Broadcast()
}

// Count returns the number of reservations. It takes no lock.
func (b *Budget) Count() int64 { return b.count.Load() }

// Bytes returns the total size of the reservations.
func (b *Budget) Bytes() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bytes
}

// LargeLimit returns how many bytes of large proposals may be in flight now.
func (b *Budget) LargeLimit() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.large.limit
}
