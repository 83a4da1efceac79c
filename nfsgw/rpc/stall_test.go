package rpc

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: a connection counts as stalled as soon as the process wakes from a freeze, even before the
// next tick. So does a connection that the kernel queued during the freeze. Ticks that are only
// late do not count as a stall.
func TestStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := stalls{start: time.Now()}
		s.tick()
		old := time.Now()
		expect := func(when string, opened time.Time, want bool) {
			t.Helper()
			if got := s.spanned(opened); got != want {
				t.Errorf("%s: %t, want %t", when, got, want)
			}
		}
		for range 3 {
			time.Sleep(2 * sweepPeriod)
			expect("late ticks", old, false)
			s.tick()
		}
		time.Sleep(4 * time.Second)
		expect("before the next tick", old, true)
		s.tick()
		queued := time.Now()
		time.Sleep(sweepPeriod)
		s.tick()
		expect("after it", old, true)
		expect("accepted at once", queued, true)
		expect("accepted later", time.Now(), false)
	})
}
