package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica"
)

// hasOnlyPool reports whether hdd is a node's only named pool, in that directory.
func (c *poolCase) hasOnlyPool(node uint64, mountPoint string) bool {
	pools := c.Node(node).Pools()
	return len(pools) == 2 && pools[1].Name == "hdd" && pools[1].Path == PoolPath(mountPoint)
}

// Goal: a node's pool moves to another disk while guests write, also across a power cut. No replica needs a resync,
// and nothing is left on the old disk.
func TestPoolDir_Moves(t *testing.T) {
	t.Parallel()
	for _, crashAfter := range []time.Duration{0, 2 * time.Second} {
		t.Run(fmt.Sprint("a crash after ", crashAfter), func(t *testing.T) {
			withPools(t, 21, 3, func(t *testing.T, c *poolCase) {
				old, larger := c.hdd(1), c.newPoolDisk(1)
				c.mount(1, "larger", larger)
				move := func() error { return c.Node(1).MovePool(t.Context(), "hdd", PoolPath("larger")) }
				larger.SetSpace(poolReserveBytes + poolImageBytes + mib)
				wantRefusal(t, move(), "to keep 15 % free")
				larger.SetSpace(0)
				c.Crash(3)
				wantRefusal(t, move(), "node3 is unreachable")
				c.write(1, 0, 999) // with nothing to catch up on, it would count as up to date before it takes entries
				c.Start(3)
				c.eventually("node 3 has caught up", func() bool { return c.blockers(1, 1) == "" })

				stop := c.scatter(2)
				guests := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 50*time.Millisecond, 1, 2)
				c.must(move())
				if crashAfter > 0 {
					time.Sleep(crashAfter)
					if c.hasOnlyPool(1, "larger") {
						t.Error("the move has ended before the crash")
					}
					c.Crash(1)
					c.Start(1)
				}
				c.eventually("the old directory is removed", func() bool { return c.hasOnlyPool(1, "larger") })
				stop()
				if crashAfter == 0 {
					guests.mustContinue(time.Second, 1, 2)
				}
				guests.stop()
				if left := filesBelow(old.FS(), "."); len(left) > 0 || c.bulkStats(1).Resyncs > 0 {
					t.Errorf("the old disk has %q, after %d resyncs", left, c.bulkStats(1).Resyncs)
				}
				c.mount(1, "hdd", nil)
				c.Restart(1)
				c.checkImage(1)
			}, slowResync, withPoolReserve)
		})
	}
}

// Goal: health names the pool that a replaced node lacks. With the old node's disk, only the changes are copied. A
// volume's only replica on that disk is not deleted.
func TestPoolDir_Inherited(t *testing.T) {
	t.Parallel()
	withPools(t, 22, 3, func(t *testing.T, c *poolCase) {
		single, err := c.Node(3).CreateVolumeIn(t.Context(), "single", 1, "hdd")
		c.must(err)
		if on := single.Replicas[0].Node; on != "node3" {
			c.must(c.Node(1).MoveVolume(t.Context(), "single", on, "node3"))
		}
		time.Sleep(10 * time.Second)
		c.write(1, 2, 40) // the old disk has this, and its checkpoint does not
		c.Crash(3)
		c.write(1, 1, 50)
		token, err := c.Node(1).ReplaceToken(t.Context(), "node3")
		c.must(err)
		id := c.Join("node3", token)
		c.eventually("health names the pool", func() bool { return slices.Contains(c.problems(1), "pool-missing") })

		c.mount(id, "hdd", c.copyPool(2))
		wantRefusal(t, c.Node(id).AddPool(t.Context(), "hdd", PoolPath("hdd")), "which is not being replaced")
		c.mount(id, "hdd", c.hdd(3))
		c.must(c.Node(id).AddPool(t.Context(), "hdd", PoolPath("hdd")))
		c.eventually("the replica is up to date", func() bool { return c.isUpToDate("node3") && len(c.bulkStatus(1).Leaving) == 0 })
		if fetched := c.bulkStats(id).ResyncBytes; fetched > poolImageBytes/2 {
			t.Errorf("the resync has fetched %d bytes", fetched)
		}
		c.Restart(id)
		time.Sleep(time.Minute)
		if !c.has(id, "hdd", single.ID) {
			t.Fatal("the only replica of a volume was deleted")
		}
		if on := c.status(1).Volumes[2].Replicas[0].Node; on != "node3" {
			c.must(c.Node(1).MoveVolume(t.Context(), "single", on, "node3"))
		}
		time.Sleep(10 * time.Second)
		c.mustReport(1, replica.Critical, "replica-failed", "trinas rescue list /srv/hdd single")
		c.must(c.Node(1).DeleteVolume(t.Context(), "single"))
		c.eventually("the deleted volume is gone", func() bool { return !c.has(id, "hdd", single.ID) })
		c.awaitOK(1)
		c.must(c.Node(id).Transfer(t.Context(), "bulk", "node3"))
		c.readImage(id)
		c.must(c.Node(1).Verify(t.Context(), "bulk", replica.VerifyRequest{}))
		if v := c.verified(c.bulk, replica.VerifyStatus{}); len(v.Findings) > 0 {
			t.Errorf("the verification says %+v", v)
		}
	}, often, shortLog)
}

// Goal: a node with a new data disk says how to keep a volume whose only replica is in a sound pool.
func TestPoolDir_OnlyReplica(t *testing.T) {
	t.Parallel()
	withPools(t, 23, 3, func(t *testing.T, c *poolCase) {
		single, err := c.Node(1).CreateVolumeIn(t.Context(), "single", 1, "hdd")
		c.must(err)
		id := uint64(single.Replicas[0].Node[len("node")] - '0')
		time.Sleep(3 * time.Second)
		c.FailDisk(id, false)
		_, err = c.ReplaceDisk(id)
		wantRefusal(t, err, "trinas rescue list /srv/hdd single")
	})
}

// Goal: health says that a move does not gain on its guests' writes, and the move ends once they pause.
func TestPoolMove_Stuck(t *testing.T) {
	t.Parallel()
	withPools(t, 24, 3, func(t *testing.T, c *poolCase) {
		c.setPool(replica.DefaultPool)
		c.awaitMoved(replica.DefaultPool, "hdd", 1, 2, 3)
		c.hdd(1).trouble.set(func(t *trouble) { t.write = 3 * time.Second })
		c.setPool("hdd")
		guests := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 2*time.Second, 1)
		defer guests.stop()
		time.Sleep(11 * time.Minute)
		c.mustReport(2, replica.Warning, "pool-move-stuck", "volume bulk on node1 does not get to pool hdd")
		guests.stop()
		c.hdd(1).trouble.clear()
		c.awaitMoved("hdd", replica.DefaultPool, 1, 2, 3)
		c.awaitProblems()
	})
}

// Goal: automatic replacements that begin together do not put more into a pool than fits.
func TestSpace_ReplacementsCountEachOther(t *testing.T) {
	t.Parallel()
	withPools(t, 25, 4, func(t *testing.T, c *poolCase) {
		second, err := c.Node(1).CreateVolumeIn(t.Context(), "second", 0, "hdd")
		c.must(err)
		c.writeSlots(1, second.ID, c.create(second.ID, "f"), poolImageBytes/65536, 1)
		c.AddPool(4, "hdd")
		time.Sleep(5 * time.Second)
		c.hdd(4).SetSpace(int64(usedBytes(t, c.hdd(4).Mem)) + poolReserveBytes + poolImageBytes*3/2)
		c.Crash(3)
		var onFourth []string
		for range 120 {
			time.Sleep(time.Second)
			onFourth = nil
			for _, v := range c.status(1).Volumes {
				if v.Pool() == "hdd" && slices.Contains(v.DataNodes(), "node4") {
					onFourth = append(onFourth, v.Name)
				}
			}
		}
		if len(onFourth) != 1 {
			t.Errorf("node4 has got the volumes %s", strings.Join(onFourth, ", "))
		}
	}, withPoolReserve, slowResync, func(o *replica.Options) { o.ReplaceAfter = 30 * time.Second })
}
