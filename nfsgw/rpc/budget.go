package rpc

import (
	"sync"
	"sync/atomic"
)

// budget bounds the memory and the number of running requests of one connection, one host, or one
// side (see share.go). A record's memory is reserved before the record is read, and the reply's
// memory before the handler starts. Both are released when the reply has been written. A reader
// that finds the budget exhausted waits and stops reading, so TCP flow control slows the client
// down.
//
// Invariant: at least one request can always make progress. Even above the limit, a record is
// admitted if no memory is reserved, and a handler starts if no other is running. Records that wait
// for the memory of their replies therefore cannot deadlock. The limit is exceeded by at most one
// request.
type budget struct {
	mu         sync.Mutex
	changed    sync.Cond
	limitBytes int64
	limitRuns  int
	heldBytes  int64
	running    int
	pauses     int // no handler starts while this is above zero
	waiters    int

	// parent is set in the budget of a remote host. It is the budget of all remote hosts together,
	// and determines this budget's limit. If it is nil, the limit is limitBytes. Lock order: this
	// budget's mutex first, then the parent's.
	parent *budget
}

func newBudget(limitBytes int64, limitRuns int) *budget {
	b := &budget{limitBytes: limitBytes, limitRuns: limitRuns}
	b.changed.L = &b.mu
	return b
}

// limit returns the number of bytes that may be reserved. A remote host's limit depends on how much
// all remote hosts have reserved. A waiter needs no wake-up when another host releases memory: it
// waits only while its own host has memory reserved, and the release of that memory wakes it.
func (b *budget) limit() int64 {
	if b.parent == nil {
		return b.limitBytes
	}
	b.parent.mu.Lock()
	defer b.parent.mu.Unlock()
	return allowance(b.parent.heldBytes, b.parent.limitBytes)
}

// reserve waits until it can reserve n bytes for a record. It returns false if stop is set while it
// waits.
func (b *budget) reserve(n int64, stop *atomic.Bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.heldBytes > 0 && b.heldBytes+n > b.limit() {
		if !b.wait(stop) {
			return false
		}
	}
	b.heldBytes += n
	return true
}

// start waits until it can reserve n more bytes for a reply, and counts the request as running. It
// returns false if stop is set while it waits.
func (b *budget) start(n int64, stop *atomic.Bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.pauses > 0 || b.running >= b.limitRuns ||
		n > 0 && b.running > 0 && b.heldBytes+n > b.limit() {
		if !b.wait(stop) {
			return false
		}
	}
	b.heldBytes += n
	b.running++
	return true
}

// wait releases the mutex until the budget changes. It returns false if stop is set.
func (b *budget) wait(stop *atomic.Bool) bool {
	if stop.Load() {
		return false
	}
	b.waiters++
	b.changed.Wait()
	b.waiters--
	return !stop.Load()
}

// release frees n bytes, and lowers the number of running requests by runs (0 or 1).
func (b *budget) release(n int64, runs int) {
	b.mu.Lock()
	b.heldBytes -= n
	b.running -= runs
	if b.waiters > 0 {
		b.changed.Broadcast()
	}
	b.mu.Unlock()
}

// pause adds n, which may be negative, to the number of pauses.
func (b *budget) pause(n int) {
	b.mu.Lock()
	b.pauses += n
	b.changed.Broadcast()
	b.mu.Unlock()
}

// wake makes all waiters check their stop flag.
func (b *budget) wake() {
	b.mu.Lock()
	b.changed.Broadcast()
	b.mu.Unlock()
}

// busy reports how many requests are running.
func (b *budget) busy() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.running
}
