package group

import (
	"context"
	"sync"
	"time"
)

// RateLimiter spreads work over time.
type RateLimiter struct {
	mu   sync.Mutex
	next time.Time // when more may be done
}

// paceCredit is how much time that went by with other things counts: what the work itself takes is no pause.
const paceCredit = 50 * time.Millisecond

// Wait returns when n bytes more keep to the rate; 0 is no bound.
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
