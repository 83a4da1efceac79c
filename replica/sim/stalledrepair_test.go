package sim

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: a read of a lost object gets the good copy although the third replica's disk stalls. Method: the
// stall begins with the read, so that replica still counts as up to date, and the first vote waits for it.
func TestLostObject_RepairedBesideStalledDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, f := lostObjectCluster(t, 3)
		read := func() volume.Result {
			res, err := c.Do(1, vol, readOp(f, mib, blockBytes), time.Minute)
			c.must(err)
			return res
		}
		want := read().Data
		c.loseObject(1, vol, f)
		c.awaitUpToDate(vol)
		c.Transfer(vol, 1)
		stalled := c.nodes[1].disk
		stalled.Stall()
		defer stalled.Resume()
		if res := read(); res.Err != volume.OK || !bytes.Equal(res.Data, want) {
			t.Errorf("the read gives errno %d and %d bytes, although node 3 has the block", res.Err, len(res.Data))
		}
	})
}
