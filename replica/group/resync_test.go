package group

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: a rate is kept to, and what the work itself takes is no further pause; a long one is not made up for. Method: 1 MiB
// at a time at 256 MiB/s (3.9 ms), where each takes 3 ms by itself.
func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p RateLimiter
		work := func(pieces int, each time.Duration) time.Duration {
			begun := time.Now()
			for range pieces {
				time.Sleep(each)
				if err := p.Wait(t.Context(), 1<<20, 256<<20); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(begun)
		}
		work(100, 0)
		if took := work(256, 3*time.Millisecond); took < 990*time.Millisecond || took > 1010*time.Millisecond {
			t.Errorf("256 MiB took %v, want 1 s", took)
		}
		time.Sleep(time.Minute)
		if took := work(256, 0); took < time.Second-paceCredit-10*time.Millisecond {
			t.Errorf("after a pause 256 MiB took %v", took)
		}
	})
}
