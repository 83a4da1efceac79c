package sim

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: after all clocks were a day ahead, what is written has the time as its mtime, by any primary, while ctime continues
// growing. While a replica is of a version that does not know how, it is given nothing that it does not know.
func TestCluster_ClockWasAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		c := New(t, 73, 3, func(o *replica.Options) {
			o.WallClock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		vol := c.Volume("v")
		f := c.create(vol, "f")
		// written writes through each node, and gives how far the mtime then is from the time at most.
		written := func() (off time.Duration) {
			for node := uint64(1); node <= 3; node++ {
				for id := uint64(1); id <= 3; id++ {
					c.Node(id).Gather(context.Background())
				}
				before := f
				res, err := c.Do(node, vol, writeOp(f, 0, pattern(int(node))), time.Second)
				if err != nil || res.Err != volume.OK {
					t.Fatalf("write through node %d: %v, errno %d", node, err, res.Err)
				}
				if f = res.Obj.After; f.Ctime <= before.Ctime {
					t.Errorf("ctime %d after %d", f.Ctime, before.Ctime)
				}
				off = max(off, time.Since(time.Unix(0, f.Mtime)).Abs())
			}
			return off
		}
		const day = 24 * time.Hour
		ahead.Store(int64(day))
		written()
		ahead.Store(0)
		for primary := uint64(1); primary <= 3; primary++ {
			c.Transfer(vol, primary)
			if off := written(); off > time.Second {
				t.Errorf("node %d is the primary: mtime is %v off", primary, off)
			}
		}
		c.Net.SetOlder(1, true)
		c.Restart(1)
		c.waitUpToDate(vol)
		if off := written(); off < day-time.Minute {
			t.Errorf("mtime is %v off: a node of an older version has entries that it does not know", off)
		}
		c.Net.SetOlder(1, false)
		c.Restart(1)
		c.waitUpToDate(vol)
		if off := written(); off > time.Second {
			t.Errorf("all nodes are upgraded, and mtime is %v off", off)
		}
		c.equalDigests(vol)
	})
}
