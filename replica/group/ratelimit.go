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
	if bytesPerSecond <= 0 {
		return nil
	}
	p.mu.Lock()
	now := time.Now()
	if least := now.Add(-paceCredit); p.next.Before(least) {
		p.next = least
	}
	p.next = p.next.Add(time.Duration(float64(n) / float64(bytesPerSecond) * float64(time.Second)))
	wait := p.next.Sub(now)
	p.mu.Unlock()
	select {
	case <-time.After(wait):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
