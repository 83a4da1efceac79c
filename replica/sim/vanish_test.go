package sim

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/test/need"
)

// Goal: where the primary's host vanishes without a word, somebody else leads soon, also when both others campaign at the same
// moment. Method: it is cut off again and again; an election time-out takes 1 to 1.7 s.
func TestCluster_HostVanishes(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	var pauses []time.Duration
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 301+seed, 3)
			vol := c.Volume("v")
			f := c.create(vol, "f")
			for range 30 {
				lost := c.Primary(vol)
				time.Sleep(time.Duration((seed+1)*137%100) * time.Millisecond)
				c.Net.Isolate(lost)
				pauses = append(pauses, c.longestWrite(lost%3+1, vol, f, 4*time.Second))
				c.Net.Rejoin(lost)
				c.waitUpToDate(vol)
			}
		})
	}
	slices.Sort(pauses)
	if n := len(pauses); pauses[n-1] > 2500*time.Millisecond || pauses[n*95/100] > 2*time.Second {
		t.Errorf("of %d pauses the median is %s, the 95th percentile %s, the longest %s", n, pauses[n/2], pauses[n*95/100], pauses[n-1])
	}
}
