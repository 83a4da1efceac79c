// Package wait pauses, and repeats a check, for the test programs. Go does not let them import agent/internal/timing,
// and a package of the agent that they could import would be a released interface.
//
// It must never outlast the caller's context. Tests only.
package wait

import (
	"context"
	"time"
)

// Sleep returns nil after d, or ctx's error if that ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Poll calls check at once, and again after each pause, until it is done or fails, or ctx ends.
func Poll(ctx context.Context, pause time.Duration, check func() (done bool, err error)) error {
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}
