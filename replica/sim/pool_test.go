package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/test/need"
)

// poolCase is a cluster whose nodes have the pool hdd. The volume bulk is in that pool, and the volume fast
// is in the default one. Node 1 is the primary of both.
type poolCase struct {
	*Cluster
	bulk, fast volume.ID
	image      volume.Attr // in bulk
	want       []int       // the pattern in each of its slots of 64 KiB
}

const poolImageBytes = 6 * mib

func withPools(t *testing.T, seed uint64, nodes int, play func(*testing.T, *poolCase), adjust ...func(*replica.Options)) {
	synctest.Test(t, func(t *testing.T) {
		play(t, newPoolCase(New(t, seed, nodes, adjust...), false))
	})
}

func newPoolCase(cluster *Cluster, addsWitness bool) *poolCase {
	c, ctx := &poolCase{Cluster: cluster, want: make([]int, poolImageBytes/65536)}, context.Background()
	for id := range uint64(min(len(c.nodes), 3)) {
		c.AddPool(id+1, "hdd")
	}
	if addsWitness {
		c.addWitness(time.Millisecond)
	}
	bulk, err := c.Node(1).CreateVolumeIn(ctx, "bulk", 0, "hdd")
	c.must(err)
	fast, err := c.Node(1).CreateVolume(ctx, "fast", 0)
	c.must(err)
	c.bulk, c.fast, c.image = bulk.ID, fast.ID, c.create(bulk.ID, "image")
	c.must(c.Node(1).Transfer(ctx, "bulk", "node1"))
	c.must(c.Node(1).Transfer(ctx, "fast", "node1"))
	for slot := range c.want {
		c.write(1, slot, slot)
	}
	return c
}

func (c *poolCase) write(node uint64, slot, n int) {
	c.want[slot] = n
	if res, err := c.Do(node, c.bulk, writeOp(c.image, uint64(slot)*65536, pattern(n)), mostWait); err != nil || res.Err != volume.OK {
		c.t.Errorf("write slot %d: errno %d, %v", slot, res.Err, err)
	}
}

// scatter writes all over the image through a node, until the returned function is called.
func (c *poolCase) scatter(node uint64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for n := 1000; sleep(ctx, 125*time.Millisecond) == nil; n++ {
			c.write(node, n*37%len(c.want), n)
		}
	})
	return func() { cancel(); running.Wait() }
}

// checkImage reads the whole image from one node's replica, and compares that with the others.
func (c *poolCase) checkImage(node uint64) {
	c.t.Helper()
	c.awaitOK(node)
	c.must(c.Node(node).Transfer(context.Background(), "bulk", c.Node(node).Name()))
	c.readImage(node)
	c.equalDigests(c.bulk)
}

func (c *poolCase) readImage(node uint64) {
	c.t.Helper()
	for slot, n := range c.want {
		if res, err := c.Do(node, c.bulk, readOp(c.image, uint64(slot)*65536, 65536), mostWait); err != nil || !bytes.Equal(res.Data, pattern(n)) {
			c.t.Fatalf("slot %d is not what was written: errno %d, %v", slot, res.Err, err)
		}
	}
}

// eventually waits for a condition, for up to five minutes.
func (c *poolCase) eventually(what string, holds func() bool) {
	c.t.Helper()
	for end := time.Now().Add(5 * time.Minute); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			st := c.Node(1).Status(context.Background())
			c.t.Fatalf("not so: %s\n%+v\n%+v", what, st.Health, st.Volumes)
		}
	}
}

// problems returns the checks of the problems that a node reports.
func (c *poolCase) problems(node uint64) (checks []string) {
	for _, p := range c.Node(node).Status(context.Background()).Health.Problems {
		checks = append(checks, p.Check)
	}
	return checks
}

func (c *poolCase) awaitProblems(checks ...string) {
	c.t.Helper()
	c.eventually(fmt.Sprint("the problems are ", checks), func() bool { return slices.Equal(c.problems(2), checks) })
}

func (c *poolCase) bulkStatus(node uint64) replica.VolumeStatus {
	st := c.Node(node).Status(context.Background())
	return st.Volumes[slices.IndexFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.ID == c.bulk })]
}

func (c *poolCase) hdd(node uint64) *poolDisk { return c.mountedAt(node, "hdd") }

// usedBytes returns the space that is in use on a disk.
func usedBytes(t testing.TB, d *disk.Mem) uint64 {
	space, err := d.FS().Space()
	if err != nil {
		t.Fatal(err)
	}
	return space.TotalBytes - space.FreeBytes
}

// has reports whether a node's data directory or its pool hdd has a replica of a volume.
func (c *poolCase) has(node uint64, pool string, vol volume.ID) bool {
	dir := c.nodes[node-1].disk.FS()
	if pool != replica.DefaultPool {
		names, _ := c.hdd(node).FS().List(".")
		if len(names) != 1 {
			c.t.Fatalf("the disk of node %d has %q", node, names)
		}
		dir = c.hdd(node).FS().Sub(names[0])
	}
	_, err := dir.Stat(replica.VolumeDir(vol))
	return err == nil
}

// Goal: a volume lies in its pool and nowhere else, on the nodes that have that pool, and survives a power cut.
func TestPool_HoldsItsVolumes(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 4, func(t *testing.T, c *poolCase) {
		for id := uint64(1); id <= 3; id++ {
			if !c.has(id, "hdd", c.bulk) || c.has(id, replica.DefaultPool, c.bulk) || c.has(id, "hdd", c.fast) {
				t.Errorf("node %d has the volumes in the wrong pools", id)
			}
		}
		for _, r := range c.bulkStatus(4).Replicas {
			if r.Pool != "hdd" || r.Node == "node4" {
				t.Errorf("a replica is %+v", r)
			}
		}
		_, tooMany := c.Node(1).CreateVolumeIn(t.Context(), "more", 3, "ssd")
		for want, err := range map[string]error{
			"pool ssd is missing":     tooMany,
			"hdd is missing on node4": c.Node(1).MoveVolume(t.Context(), "bulk", "node3", "node4"),
			"is used by volume bulk":  c.Node(1).RemovePool(t.Context(), "hdd"),
			"has pool hdd already":    c.Node(1).AddPool(t.Context(), "hdd", PoolPath("other")),
			"has pool default":        c.Node(1).AddPool(t.Context(), "Default", PoolPath("other")),
			"belongs to another":      c.Node(1).AddPool(t.Context(), "other", PoolPath("hdd")),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
		for id := range uint64(4) {
			c.Crash(id + 1)
		}
		for id := range uint64(4) {
			c.Start(id + 1)
		}
		c.checkImage(2)

		c.must(c.Node(1).DeleteVolume(t.Context(), "bulk"))
		c.eventually("the space is back", func() bool { return usedBytes(t, c.hdd(1).Mem) < 2*mib })
		c.must(c.Node(1).RemovePool(t.Context(), "hdd"))
		if names, _ := c.hdd(1).FS().List("."); len(names) > 0 {
			t.Errorf("the removed pool has left %q", names)
		}
		if d, err := c.Node(1).PrepareDowngrade("0.4.0"); err != nil || len(d.Obstacles) > 0 {
			t.Errorf("without pools, the downgrade has obstacles: %+v, %v", d, err)
		}
		if d, _ := c.Node(2).PrepareDowngrade("0.4.0"); len(d.Obstacles) != 1 {
			t.Errorf("with a pool, the downgrade has the obstacles %q", d.Obstacles)
		}
	})
}

// Goal: a refusal names every node that cannot use a pool, and does not depend on the order of the replicas.
// Method: the nodes report different loads, by which a new volume's replicas are ordered.
func TestPool_RefusalNamesEveryNode(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		c.AddPool(1, "ssd")
		for _, busy := range []uint64{2, 3} {
			c.Node(busy).SetHostReport(replica.Machine{Health: replica.Healthy, Busy: 0.9})
			name := fmt.Sprint("vm", busy)
			_, createErr := c.Node(1).CreateVolumeIn(t.Context(), name, 0, "ssd")
			_, err := c.Node(1).CreateVolume(t.Context(), name, 0)
			c.must(err)
			_, moveErr := c.Node(1).Configure(t.Context(), name, "pool", "ssd")
			for _, err := range []error{createErr, moveErr} {
				if want := "pool ssd is missing on node2 and node3: run"; err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("while node %d is busy: %v, want %q", busy, err, want)
				}
			}
			c.Node(busy).SetHostReport(replica.Machine{Health: replica.Healthy})
		}

		c.mount(1, "ssd", nil)
		c.Crash(3)
		time.Sleep(10 * time.Second)
		_, err := c.Node(1).Configure(t.Context(), "fast", "pool", "ssd")
		for _, want := range []string{"unavailable on node1", "missing on node2", "cannot be checked on node3"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	})
}

// Goal: when a pool's disk fails, the guests of its volumes continue on the other nodes, and those of the
// other pool notice nothing. The empty mount point stays empty. The disk then returns, or is replaced.
func TestPool_FailsAlone(t *testing.T) {
	t.Parallel()
	faults := map[string]func(c *poolCase) (repair func()){
		"dies": func(c *poolCase) func() {
			d := c.hdd(1)
			d.OnOp(func(string, string, int64, int64) error { return syscall.EIO })
			return func() { d.OnOp(nil) }
		},
		"hangs": func(c *poolCase) func() {
			c.hdd(1).Stall()
			return c.hdd(1).Resume
		},
		"is unmounted": func(c *poolCase) func() {
			d := c.mount(1, "hdd", nil)
			return func() { c.mount(1, "hdd", d) }
		},
	}
	for name, fault := range faults {
		for i, ending := range []string{"returns", "is replaced", "returns after a restart"} {
			t.Run(name+" and "+ending, func(t *testing.T) {
				if i > 0 && name != "hangs" {
					need.LongRun(t)
				}
				withPools(t, uint64(i), 3, func(t *testing.T, c *poolCase) {
					stop := c.scatter(1)
					slow := c.startGuests(c.bulk, c.create(c.bulk, "steady"), blockBytes, 100*time.Millisecond, 1, 2)
					fast := c.startGuests(c.fast, c.create(c.fast, "steady"), blockBytes, 100*time.Millisecond, 1, 2)
					time.Sleep(3 * time.Second)
					repair := fault(c)
					c.awaitProblems("pool-failed")
					time.Sleep(20 * time.Second)
					slow.mustContinue(mostWait, 1, 2)
					fast.mustContinue(100*time.Millisecond, 1, 2)
					if primary := c.Primary(c.fast); primary != 1 {
						t.Errorf("the other pool's primary has moved to node %d", primary)
					}
					stop()
					slow.stop()
					fast.stop()
					if i == 2 {
						c.Crash(1)
						if name == "hangs" {
							c.hdd(1).Stall() // a crash ends a stall
						}
						c.Start(1)
						c.awaitProblems("pool-failed")
					}
					if names, _ := c.nodes[0].systemDisk.FS().List(PoolPath("hdd")[1:]); len(names) > 0 {
						t.Errorf("the empty mount point has %q", names)
					}
					if i == 1 {
						defer repair() // the node waits for its abandoned calls when it closes
						c.mount(1, "hdd", c.newPoolDisk(1))
						if volumes, err := c.Node(1).RebuildPool(t.Context(), "hdd", ""); err != nil || !slices.Equal(volumes, []string{"bulk"}) {
							t.Fatalf("the rebuild has %q: %v", volumes, err)
						}
					} else {
						repair()
					}
					c.awaitProblems()
					c.checkImage(1)
				})
			})
		}
	}
}

// Goal: a new disk is refused while the old one may have the only current copy, and a replaced disk is never
// used again.
func TestPool_RebuildRefused(t *testing.T) {
	t.Parallel()
	withPools(t, 2, 3, func(t *testing.T, c *poolCase) {
		refused := func(want string) {
			t.Helper()
			if _, err := c.Node(1).RebuildPool(t.Context(), "hdd", ""); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("%v, want %q", err, want)
			}
		}
		refused("is in service")
		old, second := c.mount(1, "hdd", c.newPoolDisk(1)), c.mount(2, "hdd", nil)
		time.Sleep(10 * time.Second)
		refused("without a majority")
		c.mount(2, "hdd", second)
		c.awaitProblems("pool-failed")
		_, err := c.Node(1).RebuildPool(t.Context(), "hdd", "")
		c.must(err)
		c.awaitProblems()
		c.write(1, 0, 77)

		replacement := c.mount(1, "hdd", old)
		c.awaitProblems("pool-failed")
		refused("is not empty")
		c.mount(1, "hdd", replacement)
		c.awaitProblems()
		c.checkImage(1)
	})
}

// Goal: a pool that was away while its node left a volume and joined it again does not bring the old
// replica back, and a volume that was deleted meanwhile frees its space.
func TestPool_ReturnsTooLate(t *testing.T) {
	t.Parallel()
	withPools(t, 3, 3, func(t *testing.T, c *poolCase) {
		gone, err := c.Node(1).CreateVolumeIn(t.Context(), "gone", 0, "hdd")
		c.must(err)
		d := c.mount(3, "hdd", nil)
		c.awaitProblems("pool-failed")
		c.must(c.Node(1).DeleteVolume(t.Context(), "gone"))
		c.must(c.Node(3).RebuildReplica(t.Context(), "bulk", true))
		time.Sleep(20 * time.Second)
		c.write(1, 5, 99)
		c.mount(3, "hdd", d)
		c.awaitProblems()
		c.checkImage(3)
		if fetched := c.bulkStats(3).ResyncBytes; fetched < poolImageBytes {
			t.Errorf("the old replica is back without its votes: the resync has fetched only %d bytes", fetched)
		}
		c.eventually("the deleted volume is gone", func() bool { return !c.has(3, "hdd", gone.ID) })
	})
}

// Goal: a node that gets a new data disk keeps its pools, and the replicas in them only catch up.
func TestPool_OutlastsTheDataDisk(t *testing.T) {
	t.Parallel()
	withPools(t, 4, 3, func(t *testing.T, c *poolCase) {
		time.Sleep(3 * time.Second)
		c.FailDisk(3, false)
		c.write(1, 1, 50)
		_, err := c.ReplaceDisk(3)
		c.must(err)
		c.awaitProblems()
		c.checkImage(3)
		for _, v := range c.Node(3).Stats().Volumes {
			if v.Name == "bulk" && v.ResyncBytes > poolImageBytes/2 {
				t.Errorf("the resync has fetched %d bytes", v.ResyncBytes)
			}
		}
	}, often)
}

// Goal: a full pool refuses only its own volumes' data, and takes nothing from another pool's trash.
func TestPool_FullAlone(t *testing.T) {
	t.Parallel()
	withPools(t, 5, 3, func(t *testing.T, c *poolCase) {
		other := c.guestDir("other")
		other.trashed("vm-100-disk-0.raw", 65536)
		for id := range uint64(3) {
			c.hdd(id + 1).FillUp()
		}
		time.Sleep(time.Minute)
		began := time.Now()
		if res, err := c.Do(1, c.bulk, writeOp(c.image, poolImageBytes, pattern(1)), time.Minute); err != nil || res.Err != volume.ENOSPC || time.Since(began) > mostWait {
			t.Errorf("a write to the full pool after %s: errno %d, %v", time.Since(began), res.Err, err)
		}
		if errno := other.write("vm-100-disk-1.raw", 65536); errno != volume.OK {
			t.Errorf("a write to the other pool: errno %d", errno)
		}
		other.expect("vm-100-disk-0.raw trash")
		if got := c.problems(2); !slices.Contains(got, "pool-full") || slices.Contains(got, "node-full") {
			t.Errorf("the problems are %q", got)
		}
	})
}
