package rpc

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: a connection is suspect from the moment at which the process wakes from a freeze, whether or not the sweeper has noticed yet; and so
// is one that the kernel has queued meanwhile. Ticks that are merely late taint nothing.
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
