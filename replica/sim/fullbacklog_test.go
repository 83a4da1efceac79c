package sim

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: a write that the primary has accepted, and that neither secondary has space for, does not block the deletion behind it.
// Method: the secondaries' disks fill up while their answers, which would say so, do not arrive.
func TestFullDisk_AcceptedWriteCommits(t *testing.T) {
	onBothKinds(t, func(t *testing.T, c *smallCluster) {
		big := c.create(c.vol, "big")
		for n := range 6 * mib / pieceBytes {
			c.write(big, n, 2)
			time.Sleep(20 * time.Millisecond)
		}
		primary := c.Primary(c.vol)
		time.Sleep(2 * time.Second)
		for node := uint64(1); node <= 3; node++ {
			if m := c.nodes[node-1].disk; node != primary {
				c.Net.Cut(node, primary)
				space, _ := m.FS().Space()
				m.SetSpace(int64(space.TotalBytes - space.FreeBytes + mib/2))
			}
		}
		time.Sleep(100 * time.Millisecond)
		time.AfterFunc(time.Millisecond, func() { c.Net.Rejoin(primary) })
		res, err := c.Do(primary, c.vol, writeOp(big, 100*pieceBytes, bytes.Repeat([]byte{3}, pieceBytes)), 5*time.Second)
		if err != nil || res.Err != volume.OK {
			t.Fatalf("the write: %v, errno %d", err, res.Err)
		}
		c.delete("big")
		c.expectRecovery()
	})
}

// Goal: a replica whose backlog is larger than its overflow waits without failing, and continues when there is space.
// Method: it applies slowly, so that its log is far ahead when its disk fills up.
func TestFullDisk_BacklogWaits(t *testing.T) {
	onBothKinds(t, func(t *testing.T, c *smallCluster) {
		slow := c.Primary(c.vol)%3 + 1
		big := c.create(c.vol, "big")
		time.Sleep(time.Second)
		c.slowApply(slow, time.Second)
		for n := range 5 * mib / pieceBytes {
			c.write(big, n, 2)
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond) // its log has them all
		c.limit(slow, mib)                 // less than it holds
		c.slowApply(slow, 0)
		time.Sleep(time.Minute)
		if _, reason := c.healthOf(slow, slow); !strings.Contains(reason, "3 MiB of changes") { // the limit of 2 MiB, and one entry
			t.Errorf("the node says: %s", reason)
		}
		c.limit(slow, smallDisk)
		c.expectRecovery()
	})
}

// Goal: a resync that has filled its disk continues when a file is deleted on the primary, although its table still has that file.
func TestFullDisk_DuringResync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSmallCluster(t, true)
		c.Transfer(c.vol, 1)
		c.Crash(3)
		c.limit(1, 0)
		c.limit(2, 0)
		big := c.create(c.vol, "big")
		for n := range smallDisk / pieceBytes {
			c.write(big, n, 2)
			time.Sleep(20 * time.Millisecond)
		}
		c.nodes[2].opt.ResyncBytesPerSecond = 4 * mib
		c.Start(3)
		time.Sleep(30 * time.Second)
		if state, _ := reasonOf(c.Cluster, c.vol, 3); state == replica.UpToDate || !c.resyncMarked(3, c.vol) {
			t.Fatalf("the replica is %s, and not in a resync", state)
		}
		c.delete("big")
		c.expectRecovery()
	})
}
