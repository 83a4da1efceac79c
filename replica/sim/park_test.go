package sim

import (
	"context"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: a replica that is out of service does not make the shared log grow, and loses nothing by that. Method:
// the last write to bulk is only in the logs of nodes 1 and 2. Node 1's pool goes away while the other volume
// writes four times the log's limit. It returns after a power cut, when node 2 is gone.
func TestPark_LogStaysWithinLimit(t *testing.T) {
	t.Parallel()
	const limit = 8 * mib
	withPools(t, 9, 3, func(t *testing.T, c *poolCase) {
		time.Sleep(2 * time.Second)
		behind := c.mount(3, "hdd", nil)
		time.Sleep(2 * time.Second)
		c.write(1, 3, 777)
		away := c.mount(1, "hdd", nil)
		f := c.create(c.fast, "busy")
		for n := range 4 * limit / 65536 {
			if res, err := c.Do(1, c.fast, writeOp(f, 0, pattern(n)), mostWait); err != nil || res.Err != volume.OK {
				t.Fatalf("write %d: errno %d, %v", n, res.Err, err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if size := c.Node(1).Status(context.Background()).Log.Bytes; size > limit {
			t.Errorf("the log has grown to %d bytes", size)
		}
		c.Crash(1)
		c.Crash(2)
		c.Start(1)
		c.mount(1, "hdd", away)
		c.mount(3, "hdd", behind)
		time.Sleep(mostWait)
		c.readImage(3)
	}, func(o *replica.Options) { o.LogBytes = limit })
}
