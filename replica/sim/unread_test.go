package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// smallCache makes nodes read back from disk what is not among the last entries of the log.
func smallCache(o *replica.Options) { o.SegmentBytes, o.LogCacheBytes = 1<<20, 128<<10 }

// writeSlots writes 64 KiB to each of so many slots of a file, through a node.
func (c *Cluster) writeSlots(node uint64, vol volume.ID, f volume.Attr, slots, seed int) {
	c.t.Helper()
	for slot := range slots {
		if res, err := c.Do(node, vol, writeOp(f, uint64(slot)*65536, pattern(seed+slot)), 10*time.Second); err != nil || res.Err != volume.OK {
			c.t.Fatalf("write slot %d through node %d: %v, errno %d", slot, node, err, res.Err)
		}
	}
}

// Goal: a replica whose log cannot be read after a start stays out of service; its node serves through the others,
// and knows the cluster. Method: a node stops with more in its log than its checkpoints cover.
func TestCluster_LogUnreadAtStart(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 62, 3, smallCache)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		bad := c.Primary(vol)
		c.writeSlots(bad, vol, f, 64, 0)
		c.nodes[bad-1].trouble.set(func(t *trouble) { t.read = "log/0000000002" })
		c.Restart(bad)
		c.wait("the replica's failure", func() bool { state, _ := c.replicaState(vol, bad); return state == "Failed" })
		c.writeSlots(bad, vol, f, 8, 100)
		time.Sleep(10 * time.Minute) // tried again, in vain
		if state, _ := c.replicaState(vol, bad); state != "Failed" {
			t.Errorf("a replica whose log cannot be read is %s", state)
		}
		c.nodes[bad-1].trouble.clear()
		time.Sleep(10 * time.Minute) // for the next try
		c.wait("the replica to come back", func() bool { state, _ := c.replicaState(vol, bad); return state == "UpToDate" })
		c.waitUpToDate(vol)
		c.sameEverywhere(vol)
	})
}
