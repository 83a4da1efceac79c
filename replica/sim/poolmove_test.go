package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
	"trinas/test/need"
)

func (c *poolCase) setPool(pool string) {
	c.t.Helper()
	_, err := c.Node(2).Configure(c.t.Context(), "bulk", "pool", pool)
	c.must(err)
}

// awaitMoved waits until the given nodes have bulk in one pool only.
func (c *poolCase) awaitMoved(to, from string, nodes ...uint64) {
	c.t.Helper()
	c.eventually("bulk is in "+to, func() bool {
		return !slices.ContainsFunc(nodes, func(id uint64) bool { return !c.has(id, to, c.bulk) || c.has(id, from, c.bulk) })
	})
}

// Goal: a volume with a snapshot moves to another pool and back while its guests write. One replica is copied
// at a time, none needs a resync, and the old pool gets its space back.
func TestPoolMove_UnderWrites(t *testing.T) {
	t.Parallel()
	withPools(t, 6, 3, func(t *testing.T, c *poolCase) {
		c.must(c.Node(1).TakeSnapshot(t.Context(), "bulk", "before", []string{"image"}))
		stop := c.scatter(2)
		guests := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 50*time.Millisecond, 1, 2, 3)
		for _, way := range [][2]string{{"hdd", replica.DefaultPool}, {replica.DefaultPool, "hdd"}} {
			c.setPool(way[1])
			copied := map[string]bool{}
			c.eventually("all replicas have moved", func() bool {
				copying, left := 0, 0
				for _, r := range c.bulkStatus(2).Replicas {
					if r.PoolMove != nil && r.PoolMove.DoneBytes > 0 {
						copying, copied[r.Node] = copying+1, true
					}
					if (r.Pool == "") != (way[1] == replica.DefaultPool) {
						left++
					}
				}
				if copying > 1 {
					t.Fatalf("%d replicas are copied at once", copying)
				}
				return left == 0
			})
			if len(copied) != 3 {
				t.Errorf("the status has shown the progress of %v", copied)
			}
			c.awaitMoved(way[1], way[0], 1, 2, 3)
			if way[0] == "hdd" {
				c.eventually("the space is back", func() bool { return usedBytes(t, c.hdd(3).Mem) < 2*mib })
			}
		}
		stop()
		guests.mustContinue(time.Second, 1, 2, 3)
		guests.stop()
		for id := uint64(1); id <= 3; id++ {
			c.checkImage(id)
			for _, v := range c.Node(id).Stats().Volumes {
				if v.Resyncs > 0 {
					t.Errorf("node %d has resynced %s", id, v.Name)
				}
			}
		}
	}, slowResync)
}

// Goal: a replica does not stop for the switch while another one is missing.
func TestPoolMove_KeepsRedundancy(t *testing.T) {
	t.Parallel()
	withPools(t, 7, 3, func(t *testing.T, c *poolCase) {
		c.setPool(replica.DefaultPool)
		c.Crash(3)
		guests := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 50*time.Millisecond, 1, 2)
		time.Sleep(time.Minute)
		guests.mustContinue(100*time.Millisecond, 1, 2)
		guests.stop()
		if r := c.bulkStatus(2).Replicas[0]; r.Pool != "hdd" || r.PoolMove == nil || !strings.Contains(r.PoolMove.Waits, "node3 is unreachable") {
			t.Fatalf("the first replica is %+v, %+v", r, r.PoolMove)
		}
		c.Start(3)
		c.awaitMoved(replica.DefaultPool, "hdd", 1, 2, 3)
		c.checkImage(1)
	}, slowResync)
}

// Goal: a move is refused if it would fill the other pool. One that fails leaves the replica in service, is
// reported, and can be cancelled.
func TestPoolMove_Fails(t *testing.T) {
	t.Parallel()
	withPools(t, 8, 3, func(t *testing.T, c *poolCase) {
		c.setPool(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1, 2, 3)
		c.hdd(3).SetSpace(270 * mib)
		time.Sleep(time.Second)
		if _, err := c.Node(1).Configure(t.Context(), "bulk", "pool", "hdd"); err == nil || !strings.Contains(err.Error(), "pool hdd on node3 has") {
			t.Fatalf("a move into a small pool: %v", err)
		}
		c.hdd(3).SetSpace(0)
		c.hdd(1).OnOp(func(op, name string, _, _ int64) error {
			if strings.Contains(name, "/objects/") {
				return syscall.EIO
			}
			return nil
		})
		time.Sleep(time.Second)
		c.setPool("hdd")
		c.awaitProblems("pool-move-failed")
		c.write(1, 0, 42)
		c.setPool(replica.DefaultPool)
		c.awaitProblems()
		c.checkImage(1)
	})
}

// Goal: a power cut at any disk operation of a move loses nothing. The volume has only this replica, so no
// other node can make up for a mistake.
func TestPoolMove_PowerCut(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	for _, way := range [][2]string{{"hdd", replica.DefaultPool}, {replica.DefaultPool, "hdd"}} {
		for k, cut := int64(1), true; cut; k++ {
			t.Run(fmt.Sprintf("to %s, at %d", way[1], k), func(t *testing.T) {
				withPools(t, uint64(k), 1, func(t *testing.T, c *poolCase) { cut = c.cutMove(way[0], way[1], k) })
			})
			if !cut && k < 10 {
				t.Errorf("a move has only %d renames and syncs", k)
			}
		}
	}
}

// cutMove moves bulk on a single node, and cuts the power at the k-th rename or sync of a directory. It returns
// false if the move has ended before.
func (c *poolCase) cutMove(from, to string, k int64) (cut bool) {
	c.moveAlone(from)
	c.awaitMoved(from, to, 1)
	time.Sleep(time.Second)
	c.moveAlone(to)
	var ops atomic.Int64
	hook := func(op, name string, _, _ int64) error {
		if (op == "rename" || op == "syncdir") && (strings.Contains(name, "rebuild") || strings.Contains(name, "volumes")) && ops.Add(1) == k {
			c.nodes[0].disk.Crash()
			c.hdd(1).Crash()
		}
		return nil
	}
	c.nodes[0].disk.OnOp(hook)
	c.hdd(1).OnOp(hook)
	for n := 0; n < 20 && ops.Load() < k; n++ {
		slot := n * 7 % len(c.want)
		if _, err := c.Do(1, c.bulk, writeOp(c.image, uint64(slot)*65536, pattern(n+500)), time.Second); err != nil {
			c.want[slot] = -1 // either pattern may be there
			break
		}
		c.want[slot] = n + 500
		time.Sleep(100 * time.Millisecond)
	}
	cut = ops.Swap(k) >= k
	c.Crash(1)
	c.Start(1)
	if slot := slices.Index(c.want, -1); slot >= 0 {
		c.write(1, slot, 1)
	}
	c.awaitMoved(to, from, 1)
	c.readImage(1)
	return cut
}

// Goal: a verification that the primary has accepted also runs if its replica changes the pool before it
// begins. Method: the request comes at each point of the first replica's move.
func TestPoolMove_KeepsVerifyRequest(t *testing.T) {
	t.Parallel()
	withPools(t, 9, 3, func(t *testing.T, c *poolCase) {
		from, to := "hdd", replica.DefaultPool
		for delay := time.Duration(0); delay < 2*time.Second; delay += 250 * time.Millisecond {
			c.must(c.Node(1).Transfer(t.Context(), "bulk", "node1"))
			c.setPool(to)
			time.Sleep(delay)
			asked := time.Now().Add(-1)
			c.must(c.Node(2).Verify(t.Context(), "bulk", replica.VerifyRequest{}))
			c.verified(c.bulk, replica.VerifyStatus{Began: &asked})
			c.awaitMoved(to, from, 1, 2, 3)
			from, to = to, from
		}
	})
}

// Goal: a merge during the move of a volume's only replica keeps the newest version of a block, although the
// older one has the same CRC-32C. Method: the copy has fetched the lower layer, and not yet the upper one.
func TestPoolMove_MergeKeepsNewestVersion(t *testing.T) {
	t.Parallel()
	withPools(t, 9, 1, func(t *testing.T, c *poolCase) {
		var block []byte
		for version, name := range []string{"monday", "tuesday"} {
			block = pattern(version)[:blockBytes]
			endWithOwnCRC(block)
			_, err := c.Do(1, c.bulk, writeOp(c.image, 0, block), mostWait)
			c.must(errors.Join(err, c.Node(1).TakeSnapshot(t.Context(), "bulk", name, []string{"image"})))
		}
		_, err := c.Node(1).Configure(t.Context(), "bulk", "pool", replica.DefaultPool)
		c.must(err)
		time.Sleep(3 * time.Second)
		c.must(c.Node(1).DeleteSnapshot(t.Context(), "bulk", "monday", []string{"image"}))
		c.awaitMoved(replica.DefaultPool, "hdd", 1)
		if res, err := c.Do(1, c.bulk, readOp(c.image, 0, blockBytes), mostWait); err != nil || !bytes.Equal(res.Data, block) {
			t.Errorf("the block is not the newest version: errno %d, %v", res.Err, err)
		}
	}, func(o *replica.Options) { o.ResyncBytesPerSecond = mib / 2 })
}
