package sim

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
)

// newLastCopyCase has two nodes and a witness. Node 1 is diskless, and its disk alone has the write "last".
func newLastCopyCase(t *testing.T) *disklessCase {
	c := newDisklessCase(t, 7, 2)
	c.Crash(2)
	c.put(1, "last")
	c.FailDisk(1, false)
	c.Start(2)
	time.Sleep(5 * time.Second)
	return c
}

// Goal: a new disk is refused while the old one has a volume's only current copy, and the volume continues
// when the old one is back.
func TestNewDisk_KeepsLastCurrentCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLastCopyCase(t)
		_, err := c.ReplaceDisk(1)
		if err == nil || !strings.Contains(err.Error(), "only current copy of volume v") || !strings.HasSuffix(err.Error(), "--accept-loss v") {
			t.Fatalf("a new disk: %v", err)
		}
		c.RepairDisk(1)
		c.expect(2, "last")
	})
}

// Goal: the admin can give that copy up by naming its volume. The volume then serves no older data until a
// forced recovery.
func TestNewDisk_AcceptedLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, empty := newLastCopyCase(t), disk.NewMem(1)
		prepare := func(name string) error {
			return c.Node(1).PrepareNewDiskAcceptingLoss(context.Background(), empty.FS(), []string{name})
		}
		if err := prepare("w"); !errors.Is(err, replica.ErrNoVolume) {
			t.Errorf("accepting the loss of an unknown volume: %v", err)
		}
		c.must(prepare("v"))
		c.nodes[0].disk = empty
		c.RepairDisk(1)
		if res, err := c.Do(2, c.vol, readOp(c.image, 0, 16), 30*time.Second); err == nil {
			t.Fatalf("read %q", res.Data)
		}
		c.Crash(1)
		time.Sleep(15 * time.Second)
		c.survive(2, []string{"node1"})
		c.expect(2, "first")
	})
}

// newFiveNodeCase has the volume on nodes 1 to 3, so the cluster group keeps its majority without two of them.
func newFiveNodeCase(t *testing.T) *disklessCase {
	c := newDisklessCase(t, 8, 3)
	c.Join("node4", c.token())
	c.Join("node5", c.token())
	time.Sleep(5 * time.Second)
	return c
}

// Goal: that also holds for three replicas, of which one is down and one may be behind.
func TestNewDisk_WaitsForOtherReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newFiveNodeCase(t)
		c.Crash(3)
		c.put(1, "last")
		c.FailDisk(1, false)
		c.Crash(2)
		c.Start(3)
		if _, err := c.ReplaceDisk(1); err == nil || !strings.Contains(err.Error(), "only current copy") {
			t.Fatalf("a new disk: %v", err)
		}
		c.Start(2)
		_, err := c.ReplaceDisk(1)
		c.must(err)
		c.expect(1, "last")
	})
}

// Goal: the other ways to replace a replica keep the last current copy too. Method: its diskless node is
// removed from the cluster, or is replaced by replace_after, and then gets its disk back.
func TestRemoval_KeepsLastCurrentCopy(t *testing.T) {
	t.Parallel()
	for _, replaceAfter := range []time.Duration{0, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := newDisklessCase(t, 9, 2, func(o *replica.Options) { o.ReplaceAfter = replaceAfter })
			c.Join("node4", c.token())
			c.Join("node5", c.token())
			time.Sleep(5 * time.Second)
			c.Crash(2)
			c.put(1, "last")
			c.FailDisk(1, false)
			c.Start(2)
			if replaceAfter == 0 {
				c.must(c.Node(2).RemoveNode(context.Background(), "node1"))
			}
			for range 10 {
				for _, id := range []uint64{2, 4, 5} {
					c.status(id) // so that the cluster group's primary learns that node 1 is diskless
				}
				time.Sleep(2 * time.Second)
			}
			if !c.moving(2) {
				t.Fatal("the replica is not being moved")
			}
			c.RepairDisk(1)
			c.expect(2, "last")
		})
	}
}

// Goal: a diskless node knows when a volume needs its disk, although the cluster group has a majority, and
// when a guest on another node waits for it.
func TestDiskless_KnowsNeedOfItsDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newFiveNodeCase(t)
		expect := func(node uint64, want replica.DiskNeed) {
			t.Helper()
			time.Sleep(3 * time.Second)
			if got := c.Node(node).DiskNeed(context.Background()); got != want {
				t.Errorf("the need of the disk of node %d is %d, want %d", node, got, want)
			}
		}
		file := c.create(c.vol, "file")
		c.FailDisk(2, false)
		expect(2, replica.DiskNotNeeded)
		c.FailDisk(3, false)
		expect(2, replica.MajorityNeedsDisk)
		guest := c.startGuests(c.vol, file, 4096, time.Second, 4)
		defer guest.running.Wait()
		defer guest.cancel()
		time.Sleep(replica.WaitLimit)
		expect(2, replica.GuestsNeedDisk)

		c.RepairDisk(3)
		expect(2, replica.DiskNotNeeded)
	})
}
