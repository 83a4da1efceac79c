package timing

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoll(t *testing.T) {
	failed, late := errors.New("failed"), errors.New("late")
	for _, c := range []struct {
		doneAt, failsAt int
		want            error
		took            time.Duration
	}{{1, 0, nil, 0}, {3, 0, nil, 2 * time.Second}, {0, 2, failed, time.Second}, {0, 0, late, 4500 * time.Millisecond}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeoutCause(t.Context(), 4500*time.Millisecond, late)
			defer cancel()
			began, calls := time.Now(), 0
			err := Poll(ctx, time.Second, func() (bool, error) {
				if calls++; calls == c.failsAt {
					return false, failed
				}
				return calls == c.doneAt, nil
			})
			if err != c.want || time.Since(began) != c.took {
				t.Errorf("%+v: %v after %s", c, err, time.Since(began))
			}
		})
	}
}
