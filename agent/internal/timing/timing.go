// Package timing pauses, and repeats a check, for as long as a context lasts.
//
// It must never decide how long to wait: the caller's context does. Floor -1.
package timing

import (
	"context"
	"time"
)

// Sleep returns nil after d, or the cause of ctx's end if that comes first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Poll calls check at once, and again after each pause, until it is done or fails. It returns the error of check, or the
// cause of ctx's end.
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
