package verify

import (
	"context"
	"sync"
)

// turn is a lock whose wait can be cancelled. The zero turn is free.
type turn struct {
	once  sync.Once
	taken chan struct{} // holds one element while the turn is taken
}

func (t *turn) channel() chan struct{} {
	t.once.Do(func() { t.taken = make(chan struct{}, 1) })
	return t.taken
}

func (t *turn) take(ctx context.Context) error {
	select {
	case t.channel() <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *turn) tryTake() bool {
	select {
	case t.channel() <- struct{}{}:
		return true
	default:
		return false
	}
}

func (t *turn) release() { <-t.taken }
