package sim

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: a node whose clock stops, as that of a paused virtual machine, serves no stale read with ConfirmReads, as primary or as secondary. Without
// the setting it does, which shows that the test reaches the case.
func TestConfirmReads_PausedClock(t *testing.T) {
	t.Parallel()
	for _, primary := range []uint64{1, 2} {
		for _, confirm := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				if stale := readsStaleAfterPause(t, primary, confirm); stale == confirm {
					t.Errorf("primary %d, reads confirmed %t: a stale read: %t", primary, confirm, stale)
				}
			})
		}
	}
}

// readsStaleAfterPause pauses node 1 under a reading guest, has node 3 overwrite the image, and reads on node 1 again.
func readsStaleAfterPause(t *testing.T, primary uint64, confirm bool) bool {
	var stoppedAt atomic.Int64
	c := New(t, 130, 3, func(o *replica.Options) {
		if o.Advertise != "node1:7370" {
			return
		}
		running := o.Clock
		o.ConfirmReads = confirm
		o.Clock = func() time.Duration {
			if at := stoppedAt.Load(); at != 0 {
				return time.Duration(at)
			}
			return running()
		}
	})
	vol := c.Volume("v")
	f := c.create(vol, "disk")
	write := func(node uint64, text string) {
		if res, err := c.Do(node, vol, writeOp(f, 0, []byte(text)), time.Minute); err != nil || res.Err != volume.OK {
			t.Fatalf("write through node %d: errno %d, %v", node, res.Err, err)
		}
	}
	readsOld := func() bool {
		res, err := c.Do(1, vol, readOp(f, 0, 3), 100*time.Millisecond)
		return err == nil && string(res.Data) == "old"
	}
	c.Transfer(vol, primary)
	c.must(c.activate(1, "disk", time.Second))
	write(1, "old data")
	time.Sleep(10 * time.Second) // a node that has just started uses no grant
	c.gather()
	for range 100 {
		if time.Sleep(10 * time.Millisecond); !readsOld() {
			t.Fatal("a read fails before the pause")
		}
	}

	stoppedAt.Store(int64(c.nodes[0].opt.Clock()))
	c.Net.Isolate(1)
	c.Net.Refuse(1)
	c.must(c.activate(3, "disk", time.Minute))
	write(3, "new")
	return readsOld()
}
