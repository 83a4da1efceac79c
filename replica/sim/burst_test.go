package sim

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: operations that keep coming in bursts share one write of the log, though the first of a burst comes alone.
func TestCluster_Burst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 13, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		primary := c.Primary(vol)
		logWrites := func() uint64 {
			f := c.Node(primary).Stats()
			return f.LogWrites.Total()
		}
		burst := func(size int) uint64 {
			time.Sleep(10 * time.Millisecond) // until the others' logs have said all of the last one
			before := logWrites()
			var all sync.WaitGroup
			for i := range size {
				all.Go(func() {
					if res, err := c.Do(primary, vol, writeOp(f, uint64(i)<<12, make([]byte, 4096)), time.Second); err != nil || res.Err != volume.OK {
						t.Errorf("write: errno %d, %v", res.Err, err)
					}
				})
				time.Sleep(10 * time.Microsecond)
			}
			all.Wait()
			return logWrites() - before
		}
		for i := range 20 {
			if n := burst(16); i >= 10 && n != 1 {
				t.Errorf("burst %d: %d writes of the log", i, n)
			}
		}
		burst(1) // whose company stays away
	})
}
