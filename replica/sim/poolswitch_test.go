package sim

import (
	"bytes"
	"context"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/internal/slowlog"
	"trinas/replica/volume"
)

// This file has the moves between pools that meet indirect writes or a fault. Most volumes have one replica,
// so that no other node can make up for a mistake.

// isReplicaDir reports whether a path on a disk is the directory of a replica, or of its copy in a move.
func isReplicaDir(name string) bool {
	return strings.HasSuffix(name, ".temp") || path.Base(path.Dir(name)) == "volumes"
}

// moveAlone sets the pool of bulk on a single node.
func (c *poolCase) moveAlone(pool string) {
	c.t.Helper()
	_, err := c.Node(1).Configure(c.t.Context(), "bulk", "pool", pool)
	c.must(err)
}

// extensionMiB is enough in flight to be staged on a hard disk, except for the write that comes first.
const extensionMiB = 3

// extend writes the n-th extension behind the image's slots. Its first MiB is an indirect write.
func (c *poolCase) extend(n int) { c.extendThrough(1, n) }

func (c *poolCase) extendThrough(node uint64, n int) {
	var writes sync.WaitGroup
	for at := (n+1)*extensionMiB - 1; at >= n*extensionMiB; at-- {
		writes.Go(func() {
			if res, err := c.Do(node, c.bulk, writeOp(c.image, poolImageBytes+uint64(at)*mib, mibOf(at)), time.Minute); err != nil || res.Err != volume.OK {
				c.t.Errorf("write MiB %d: errno %d, %v", at, res.Err, err)
			}
		})
		time.Sleep(time.Microsecond)
	}
	writes.Wait()
}

func (c *poolCase) readExtension(count int) {
	c.t.Helper()
	for n := range count * extensionMiB {
		if res, err := c.Do(1, c.bulk, readOp(c.image, poolImageBytes+uint64(n)*mib, mib), mostWait); err != nil || !bytes.Equal(res.Data, mibOf(n)) {
			c.t.Fatalf("MiB %d is not what was written: errno %d, %v", n, res.Err, err)
		}
	}
}

func (c *poolCase) bulkStats(node uint64) replica.VolumeStats {
	all := c.Node(node).Stats().Volumes
	return all[slices.IndexFunc(all, func(v replica.VolumeStats) bool { return v.Name == "bulk" })]
}

func (c *poolCase) requireIndirectWrites() {
	c.t.Helper()
	if c.bulkStats(1).DepositedBytes == 0 {
		c.t.Fatal("no write was indirect")
	}
}

// Goal: a secondary leaves no data of an uncommitted indirect write behind in the old pool. Method: all logs
// are slow, so it always has such a write.
func TestPoolMove_UncommittedWrite(t *testing.T) {
	t.Parallel()
	withPools(t, 14, 3, func(t *testing.T, c *poolCase) {
		c.must(c.Node(2).Transfer(t.Context(), "bulk", "node2"))
		time.Sleep(time.Second) // until it has heard from its secondaries
		for id := range uint64(3) {
			c.slowDisk(id+1, slowlog.Threshold*9/10) // a secondary with a slower log would stage nothing
		}
		var moving sync.WaitGroup
		defer moving.Wait()
		for n := 0; n < 20 && c.has(1, "hdd", c.bulk); n++ {
			if c.extendThrough(2, n); n == 0 {
				c.requireIndirectWrites()
				moving.Go(func() { c.setPool(replica.DefaultPool) })
			}
		}
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
		c.equalDigests(c.bulk)
	}, largeEntries)
}

// Goal: a primary moves although the leadership keeps returning to it, because only its log is fast.
func TestPoolMove_LeadershipReturns(t *testing.T) {
	t.Parallel()
	withPools(t, 15, 3, func(t *testing.T, c *poolCase) {
		c.slowDisk(2, 300*time.Millisecond)
		c.slowDisk(3, 300*time.Millisecond)
		stop := c.scatter(2)
		defer stop()
		c.setPool(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
	})
}

// Goal: the indirect writes that are in flight at the switch reach the new pool, and survive a power cut
// right after it.
func TestPoolMove_UnderIndirectWrites(t *testing.T) {
	t.Parallel()
	withPools(t, 9, 1, func(t *testing.T, c *poolCase) {
		c.slowApply(1, 300*time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		var count atomic.Int64
		for range 3 {
			writers.Go(func() {
				for ctx.Err() == nil && count.Load() < 10 {
					c.extend(int(count.Add(1) - 1))
				}
			})
		}
		time.Sleep(time.Second)
		c.requireIndirectWrites()
		c.moveAlone(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
		cancel()
		writers.Wait()
		c.Crash(1)
		c.slowApply(1, 0)
		c.Start(1)
		c.readExtension(int(count.Load()))
	}, largeEntries)
}

// Goal: a copy whose switch has failed never takes the place of the replica, although its checkpoint is the
// newer one. It lacks the indirect writes that came later. Method: its pool dies right after the rename.
func TestPoolMove_AbandonedCopy(t *testing.T) {
	t.Parallel()
	withPools(t, 10, 1, func(t *testing.T, c *poolCase) {
		c.moveAlone(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
		c.write(1, 0, 42)
		var renamed atomic.Bool
		c.hdd(1).OnOp(func(op, name string, _, _ int64) error {
			if renamed.Load() {
				return syscall.EIO
			}
			renamed.Store(op == "rename" && isReplicaDir(name))
			return nil
		})
		c.moveAlone("hdd")
		c.eventually("the pool has failed", func() bool { return slices.Contains(c.problems(1), "pool-failed") })
		c.write(1, 1, 43)
		time.Sleep(time.Second)
		c.extend(0)
		c.requireIndirectWrites()
		c.Kill(1)
		c.hdd(1).OnOp(nil)
		c.Start(1)
		c.readExtension(1)
		c.awaitMoved("hdd", replica.DefaultPool, 1)
		c.readExtension(1)
		c.readImage(1)
	}, largeEntries)
}

// Goal: the copy of an interrupted switch frees its space, also if the replica's own pool is away when the
// node starts. Until that returns, the copy must be kept.
func TestPoolMove_CopyOutlastsPoolOutage(t *testing.T) {
	t.Parallel()
	withPools(t, 10, 1, func(t *testing.T, c *poolCase) {
		var renamed atomic.Bool
		c.nodes[0].disk.OnOp(func(op, name string, _, _ int64) error {
			if op == "rename" && isReplicaDir(name) {
				renamed.Store(true)
			}
			return nil
		})
		c.hdd(1).OnOp(func(string, string, int64, int64) error {
			if renamed.Load() {
				return syscall.EIO
			}
			return nil
		})
		c.moveAlone(replica.DefaultPool)
		c.eventually("the pool has failed", func() bool { return slices.Contains(c.problems(1), "pool-failed") })
		c.moveAlone("hdd")
		c.Kill(1)
		c.Start(1)
		time.Sleep(10 * time.Second)
		if !c.has(1, replica.DefaultPool, c.bulk) {
			t.Fatal("the copy is gone while the replica is out of service")
		}
		c.hdd(1).OnOp(nil)
		c.awaitMoved("hdd", replica.DefaultPool, 1)
		c.readImage(1)
	})
}

// Goal: a move whose new pool fills up while it takes the table ends, is reported, and frees its space.
func TestPoolMove_PoolFillsUp(t *testing.T) {
	t.Parallel()
	withPools(t, 11, 1, func(t *testing.T, c *poolCase) {
		c.moveAlone(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
		time.Sleep(time.Second)
		d := c.hdd(1)
		d.OnOp(func(_, name string, _, _ int64) error {
			if strings.Contains(name, "/table.") {
				d.FillUp()
			}
			return nil
		})
		c.moveAlone("hdd")
		c.eventually("the move has failed", func() bool { return slices.Contains(c.problems(1), "pool-move-failed") })
		d.OnOp(nil)
		d.SetSpace(0)
		c.awaitMoved("hdd", replica.DefaultPool, 1)
		c.readImage(1)
	})
}

// Goal: a replica takes the outcome of the last verification along.
func TestPoolMove_KeepsVerification(t *testing.T) {
	t.Parallel()
	withPools(t, 12, 1, func(t *testing.T, c *poolCase) {
		c.must(c.Node(1).Verify(t.Context(), "bulk", replica.VerifyRequest{}))
		before := c.verified(c.bulk, replica.VerifyStatus{})
		c.moveAlone(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
		c.Restart(1)
		c.readImage(1)
		time.Sleep(5 * time.Second)
		if after := c.verifyStatus(c.bulk); after.Began == nil || !after.Began.Equal(*before.Began) {
			t.Errorf("the last verification is %+v, and was %+v", after, before)
		}
	})
}

// Goal: a pool that hangs does not keep the space of a deleted volume in another pool, and its new disk gets
// a ballast.
func TestPool_HangsBesideDeletion(t *testing.T) {
	t.Parallel()
	withPools(t, 13, 3, func(t *testing.T, c *poolCase) {
		time.Sleep(3 * time.Second)
		old := c.hdd(3)
		old.Stall()
		defer old.Resume()
		c.must(c.Node(1).DeleteVolume(t.Context(), "fast"))
		time.Sleep(20 * time.Second)
		if c.has(3, replica.DefaultPool, c.fast) {
			t.Error("the deleted volume is still there")
		}
		c.mount(3, "hdd", c.newPoolDisk(3))
		c.awaitProblems("pool-failed")
		_, err := c.Node(3).RebuildPool(t.Context(), "hdd", "")
		c.must(err)
		c.awaitProblems()
		if !slices.ContainsFunc(filesBelow(c.hdd(3).FS(), "."), func(name string) bool { return strings.HasSuffix(name, "/ballast") }) {
			t.Error("the new disk has no ballast")
		}
	})
}
