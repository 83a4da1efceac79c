package sim

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/replica"
)

// beginPoolDirMove returns while node 1 copies the volume bulk to a new disk for its pool.
func (c *poolCase) beginPoolDirMove() (larger *poolDisk) {
	time.Sleep(3 * time.Second) // all replicas catch up
	larger = c.newPoolDisk(1)
	c.mount(1, "larger", larger)
	c.must(c.movePoolTo("larger"))
	c.awaitCopyOf("bulk")
	return larger
}

func (c *poolCase) movePoolTo(mountPoint string) error {
	return c.Node(1).MovePool(c.t.Context(), "hdd", PoolPath(mountPoint))
}

func (c *poolCase) awaitCopyOf(name string) {
	c.t.Helper()
	isCopying := func(r replica.ReplicaStatus) bool { return r.PoolMove != nil && r.PoolMove.Waits == "" }
	c.eventually("the copy has begun", func() bool {
		return slices.ContainsFunc(c.status(1).Volumes, func(v replica.VolumeStatus) bool {
			return v.Name == name && slices.ContainsFunc(v.Replicas, isCopying)
		})
	})
}

func (c *poolCase) mustAdvise(check, words string) {
	c.t.Helper()
	all := c.status(2).Health.Problems
	if !slices.ContainsFunc(all, func(p replica.Problem) bool { return p.Check == check && strings.Contains(p.Next, words) }) {
		c.t.Errorf("the problems are %+v, want %s with the advice %q", all, check, words)
	}
}

// Goal: the request for a pool's move can be repeated, during the move and after it.
func TestPoolDir_Repeated(t *testing.T) {
	t.Parallel()
	withPools(t, 26, 3, func(t *testing.T, c *poolCase) {
		c.beginPoolDirMove()
		c.must(c.movePoolTo("larger"))
		c.eventually("the move ends", func() bool { return c.hasOnlyPool(1, "larger") })
		c.must(c.movePoolTo("larger"))
		c.checkImage(1)
	}, slowResync)
}

// Goal: a move ends without its old disk, and without a command. A volume's only replica is not given up.
func TestPoolDir_OldDiskFails(t *testing.T) {
	t.Parallel()
	withPools(t, 27, 3, func(t *testing.T, c *poolCase) {
		single, err := c.Node(1).CreateVolumeIn(t.Context(), "single", 1, "hdd")
		c.must(err)
		if on := single.Replicas[0].Node; on != "node1" {
			c.must(c.Node(1).MoveVolume(t.Context(), "single", on, "node1"))
		}
		time.Sleep(10 * time.Second)
		c.beginPoolDirMove()
		c.mount(1, "hdd", nil)
		time.Sleep(9 * time.Minute)
		c.mustAdvise("pool-failed", "then rebuilds its replicas in pool hdd")
		if c.isUpToDate("node1") {
			t.Fatal("the node has not waited for the old disk")
		}
		c.write(2, 3, 77)
		c.eventually("the replica is rebuilt", func() bool { return c.isUpToDate("node1") })
		if time.Sleep(90 * time.Second); c.hasOnlyPool(1, "larger") {
			t.Fatal("the only replica of a volume was given up")
		}
		c.must(c.Node(1).DeleteVolume(t.Context(), "single"))
		c.eventually("the old directory is removed", func() bool { return c.hasOnlyPool(1, "larger") })
		c.Restart(1)
		c.checkImage(1)
	}, slowResync)
}

// Goal: a move can be reversed whatever has become of the new disk, and health says how. Method: the volume bulk has
// moved, and another is being copied.
func TestPoolDir_MovesBack(t *testing.T) {
	t.Parallel()
	for _, newDisk := range []string{"works", "fills up", "returns", "is lost"} {
		t.Run("the new disk "+newDisk, func(t *testing.T) {
			withPools(t, 28, 3, func(t *testing.T, c *poolCase) {
				second, err := c.Node(1).CreateVolumeIn(t.Context(), "second", 0, "hdd")
				c.must(err)
				c.writeSlots(1, second.ID, c.create(second.ID, "f"), poolImageBytes/65536, 1)
				larger := c.beginPoolDirMove()
				stop := c.scatter(2)
				c.awaitCopyOf("second")
				time.Sleep(time.Second)
				switch newDisk {
				case "fills up":
					larger.SetSpace(int64(usedBytes(t, larger.Mem)) + poolReserveBytes + mib)
					time.Sleep(10 * time.Second)
					c.mustAdvise("pool-move-failed", "trinas pool move hdd /srv/hdd on node1")
				case "returns", "is lost":
					c.mount(1, "larger", nil)
					time.Sleep(10 * time.Second)
					c.awaitProblems("pool-failed")
					c.mustAdvise("pool-failed", "trinas pool move hdd /srv/hdd on node1")
					wantRefusal(t, c.Node(1).RemovePool(t.Context(), "hdd"), "trinas pool move hdd /srv/hdd")
				}
				c.must(c.movePoolTo("hdd"))
				time.Sleep(3 * time.Second)
				stop()
				switch newDisk {
				case "returns":
					c.mount(1, "larger", larger)
				case "is lost":
					c.Crash(1)
					c.Start(1)
					time.Sleep(10 * time.Minute)
				}
				c.eventually("the new directory is removed", func() bool { return c.hasOnlyPool(1, "hdd") })
				if left := filesBelow(larger.FS(), "."); len(left) > 0 && newDisk != "is lost" {
					t.Errorf("the new disk has %q", left)
				}
				c.checkImage(1)
				c.equalDigests(second.ID)
			}, slowResync, withPoolReserve)
		})
	}
}

// Goal: a move can be reversed while the new disk hangs. That is not attached again before its calls have ended.
func TestPoolDir_LeavesHangingDisk(t *testing.T) {
	t.Parallel()
	withPools(t, 29, 3, func(t *testing.T, c *poolCase) {
		larger := c.beginPoolDirMove()
		hang := make(chan struct{})
		release := sync.OnceFunc(func() { close(hang) })
		defer release()
		larger.trouble.set(func(t *trouble) { t.observe = func(_, _ string) { <-hang } })
		c.eventually("the pool has failed", func() bool { return slices.Contains(c.problems(2), "pool-failed") })
		c.must(c.movePoolTo("hdd"))
		larger.trouble.set(func(t *trouble) { t.observe = nil }) // only the earlier calls still hang
		if time.Sleep(10 * time.Second); c.Node(1).HangingPool() != "hdd-old" || !c.isUpToDate("node1") {
			t.Errorf("the pools are %+v", c.Node(1).Pools())
		}
		release()
		c.eventually("the new directory is removed", func() bool { return c.hasOnlyPool(1, "hdd") })
		c.checkImage(1)
	}, slowResync)
}
