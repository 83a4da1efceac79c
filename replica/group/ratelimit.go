package group

import (
	"context"
	"sync"
	"time"
)

// RateLimiter limits throughput to a given number of bytes per second.
type RateLimiter struct {
	mu   sync.Mutex
	next time.Time // the earliest time at which more work may be done
}

// paceCredit is the most time spent outside Wait that is credited against the next wait. Without
// it, the time that the work itself takes would be added to the pauses.
const paceCredit = 50 * time.Millisecond

// Wait blocks until n more bytes are within the rate bytesPerSecond. A rate of 0 means no limit.
func (p *RateLimiter) Wait(ctx context.Context, n int, bytesPerSecond int64) error {
	return p.waitSince(ctx, uint64(n), bytesPerSecond, paceCredit)
}

// waitSince is Wait for work that has already taken some time.
func (p *RateLimiter) waitSince(ctx context.Context, n uint64, bytesPerSecond int64, took time.Duration) error {
	if bytesPerSecond <= 0 {
		return nil
	}
	select {
	case <-time.After(p.reserve(n, bytesPerSecond, took)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reserve counts n bytes, and returns the time until they are within the rate. credit is how much of the
// time that has just passed may count for them.
func (p *RateLimiter) reserve(n uint64, bytesPerSecond int64, credit time.Duration) time.Duration {
	if bytesPerSecond <= 0 {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if least := now.Add(-credit); p.next.Before(least) {
		p.next = least
	}
	p.next = p.next.Add(time.Duration(float64(n) / float64(bytesPerSecond) * float64(time.Second)))
	return p.next.Sub(now)
}
