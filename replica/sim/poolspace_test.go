package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

const poolReserveBytes = 8 * mib

func withPoolReserve(o *replica.Options) { o.ReserveBytes = poolReserveBytes }

func wantRefusal(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("%v, want %q", err, want)
	}
}

// Goal: a new data disk has to hold the replicas of the default pool, and no others.
func TestSpace_NewDataDisk(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		c.must(c.Node(1).DeleteVolume(t.Context(), "fast"))
		c.setPool(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1, 2, 3)
		c.FailDisk(3, false)
		time.Sleep(10 * time.Second)
		small := disk.NewMem(1)
		small.SetSpace(poolReserveBytes + poolImageBytes/2)
		wantRefusal(t, c.Node(3).PrepareNewDisk(t.Context(), small.FS()), "needs 6.0 MiB for its replicas")

		c.RepairDisk(3)
		c.awaitProblems()
		c.setPool("hdd")
		c.awaitMoved("hdd", replica.DefaultPool, 1, 2, 3)
		c.FailDisk(3, false)
		time.Sleep(10 * time.Second)
		c.must(c.Node(3).PrepareNewDisk(t.Context(), small.FS()))
	}, withPoolReserve)
}

// Goal: a pool's old disk is not given up for one that is too small. A rebuild needs no margin.
func TestSpace_NewPoolDisk(t *testing.T) {
	t.Parallel()
	withPools(t, 2, 3, func(t *testing.T, c *poolCase) {
		small := c.newPoolDisk(3)
		small.SetSpace(poolReserveBytes + poolImageBytes/2)
		old := c.mount(3, "hdd", nil)
		c.awaitProblems("pool-failed")
		c.mount(3, "hdd", small)
		_, err := c.Node(3).RebuildPool(t.Context(), "hdd", "")
		wantRefusal(t, err, "mount a larger disk")
		c.mount(3, "hdd", old)
		c.awaitProblems()

		c.mount(3, "hdd", nil)
		c.awaitProblems("pool-failed")
		small.SetSpace(poolReserveBytes + poolImageBytes + 2*mib)
		c.mount(3, "hdd", small)
		_, err = c.Node(3).RebuildPool(t.Context(), "hdd", "")
		c.must(err)
		c.eventually("the replica is rebuilt", func() bool { return c.isUpToDate("node3") })
	}, withPoolReserve)
}

func (c *poolCase) isUpToDate(node string) bool {
	return slices.ContainsFunc(c.bulkStatus(1).Replicas, func(r replica.ReplicaStatus) bool { return r.Node == node && r.State == replica.UpToDate })
}

// Goal: no command and no automatic replacement puts a replica where it does not fit. A move that restores the
// redundancy may use the margin that other moves leave free.
func TestSpace_MoveToNode(t *testing.T) {
	t.Parallel()
	withPools(t, 3, 4, func(t *testing.T, c *poolCase) {
		c.AddPool(4, "hdd")
		resize := func(freeBytes int64) {
			c.hdd(4).SetSpace(int64(usedBytes(t, c.hdd(4).Mem)) + poolReserveBytes + freeBytes)
			time.Sleep(10 * time.Second)
		}
		resize(poolImageBytes + mib)
		wantRefusal(t, c.Node(1).MoveVolume(t.Context(), "bulk", "node3", "node4"), "to keep 15 % free")

		resize(poolImageBytes / 2)
		wantRefusal(t, c.Node(1).MoveVolume(t.Context(), "bulk", "node3", ""), "has space for it")
		wantRefusal(t, c.Node(1).RemoveNode(t.Context(), "node3"), "of volume bulk: free space")
		c.Crash(3)
		time.Sleep(2 * time.Minute)
		wantRefusal(t, c.Node(1).MoveVolume(t.Context(), "bulk", "node3", "node4"), "and needs 6.0 MiB: free space there")
		if c.has(4, "hdd", c.bulk) {
			t.Fatal("the replica was replaced on a node without space for it")
		}

		resize(poolImageBytes + 2*mib)
		c.eventually("the replica is replaced", func() bool { return c.isUpToDate("node4") })
	}, withPoolReserve, func(o *replica.Options) { o.ReplaceAfter = time.Minute })
}

// Goal: a volume moves out of a pool that is full on any of its nodes, and can grow afterwards.
func TestSpace_MoveWhenFull(t *testing.T) {
	t.Parallel()
	for name, full := range map[string][]uint64{"all": {1, 2, 3}, "majority": {2, 3}, "first": {1}, "last": {3}} {
		t.Run(name, func(t *testing.T) {
			withPools(t, 4, 3, func(t *testing.T, c *poolCase) {
				time.Sleep(time.Minute)
				for _, id := range full {
					c.hdd(id).FillUp()
				}
				time.Sleep(time.Minute)
				grow := func() volume.Errno {
					res, err := c.Do(1, c.bulk, writeOp(c.image, poolImageBytes, pattern(1)), time.Minute)
					c.must(err)
					return res.Err
				}
				if errno := grow(); (errno == volume.ENOSPC) != (len(full) > 1) {
					t.Fatalf("a write before the move: errno %d", errno)
				}
				c.setPool(replica.DefaultPool)
				c.awaitMoved(replica.DefaultPool, "hdd", 1, 2, 3)
				if errno := grow(); errno != volume.OK {
					t.Errorf("a write after the move: errno %d", errno)
				}
				for _, id := range full {
					c.hdd(id).SetSpace(0)
				}
				c.checkImage(3)
			})
		})
	}
}
