package wait

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: Poll ends with the first success or failure, and otherwise with its context, even during a pause.
func TestPoll(t *testing.T) {
	for _, c := range []struct {
		done        bool // this and err are the answer of each check from the third on
		err, result error
		took        time.Duration
	}{
		{true, nil, nil, 4 * time.Second},
		{false, io.EOF, io.EOF, 4 * time.Second},
		{false, nil, context.DeadlineExceeded, 7 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
			defer cancel()
			began, checks := time.Now(), 0
			err := Poll(ctx, 2*time.Second, func() (bool, error) {
				if checks++; checks < 3 {
					return false, nil
				}
				return c.done, c.err
			})
			if !errors.Is(err, c.result) || time.Since(began) != c.took {
				t.Errorf("%v after %s, want %v after %s", err, time.Since(began), c.result, c.took)
			}
		})
	}
}
