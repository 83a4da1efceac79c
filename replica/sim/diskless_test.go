package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// mostDisklessWait is how long a guest may pause when its node's data disk fails.
const mostDisklessWait = 15 * time.Second

// disklessCase is a cluster with one image, which is active on node 1. That node has created the cluster
// and is the primary.
type disklessCase struct {
	*Cluster
	vol   volume.ID
	image volume.Attr
}

func newDisklessCase(t *testing.T, seed uint64, dataNodes int, adjust ...func(*replica.Options)) *disklessCase {
	c := &disklessCase{Cluster: New(t, seed, dataNodes, adjust...)}
	if dataNodes == 2 {
		c.addWitness(time.Millisecond)
	}
	c.vol = c.Volume("v")
	c.image = c.create(c.vol, "image")
	c.must(c.activate(1, "image", time.Minute))
	c.must(c.Node(1).Transfer(context.Background(), "v", "node1"))
	c.awaitOK(2)
	c.put(1, "first")
	return c
}

func (c *disklessCase) put(node uint64, text string) {
	c.t.Helper()
	if res, err := c.Do(node, c.vol, writeOp(c.image, 0, fmt.Appendf(nil, "%-16s", text)), mostDisklessWait); err != nil || res.Err != volume.OK {
		c.t.Fatalf("write %q through node %d: errno %d, %v", text, node, res.Err, err)
	}
}

func (c *disklessCase) expect(node uint64, text string) {
	c.t.Helper()
	if res, err := c.Do(node, c.vol, readOp(c.image, 0, 16), mostDisklessWait); err != nil || string(bytes.TrimSpace(res.Data)) != text {
		c.t.Fatalf("node %d reads %q, %v; want %q", node, res.Data, err, text)
	}
}

// Goal: a guest outlives its node's data disk, and the return of that disk or its replacement, without a
// new activation. All nodes report the state. The new disk has a complete replica and a vote.
func TestDiskless_GuestContinues(t *testing.T) {
	t.Parallel()
	for i := range 8 {
		dataNodes, hang, replace := 2+i&1, i&2 != 0, i&4 != 0
		t.Run(fmt.Sprintf("%d data nodes, hang %t, replace %t", dataNodes, hang, replace), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDisklessCase(t, uint64(i), dataNodes)
				guests := c.startGuests(c.vol, c.create(c.vol, "steady"), blockBytes, 100*time.Millisecond, 1, 2)
				defer guests.stop()
				began := time.Now()
				c.FailDisk(1, hang)
				c.expect(1, "first")
				if c.put(1, "diskless"); time.Since(began) > mostDisklessWait {
					t.Errorf("the guest has paused for %s", time.Since(began))
				}
				c.Crash(1) // the disk is gone at boot, too
				c.Start(1)
				c.expect(1, "diskless")
				time.Sleep(2 * replica.WaitLimit)
				for _, id := range []uint64{1, 2} {
					c.mustReport(id, replica.Warning, "node-diskless", "node1 runs without its data disk")
					if st := c.status(id); len(st.Health.Problems) != 1 || st.Margin.MayFail != 0 || c.blockers(id, 2) == "" || c.blockers(id, 1) != "" {
						t.Errorf("node %d: %+v, margin %s", id, st.Health, st.Margin)
					}
				}
				if replace {
					_, err := c.ReplaceDisk(1)
					c.must(err)
				} else {
					c.RepairDisk(1)
				}
				c.put(1, "back")
				c.awaitOK(2)
				guests.mustContinue(mostDisklessWait, 1, 2)
				guests.stop()
				c.equalDigests(c.vol)
				c.Crash(2)
				c.expect(1, "back")
				c.put(1, "alone")
			})
		})
	}
}

// Goal: a diskless node is fenced like any other. It keeps an image in a live migration, and loses it for
// good once the image has been activated elsewhere while it was unreachable.
func TestDiskless_Fence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 1, 3)
		c.FailDisk(1, false)
		time.Sleep(time.Minute)
		c.must(c.activate(2, "image", time.Minute))
		c.put(1, "migrating")
		c.Net.Isolate(1)
		late := make(chan volume.Errno)
		go func() {
			res, _ := c.Do(1, c.vol, writeOp(c.image, 0, []byte("too late")), time.Hour)
			late <- res.Err
		}()
		time.Sleep(11 * time.Second)
		c.must(c.activate(3, "image", time.Minute))
		c.put(3, "restarted")
		c.Net.Rejoin(1)
		if errno := <-late; errno != volume.EFENCED {
			t.Errorf("the late write: errno %d", errno)
		}
		_, err := c.ReplaceDisk(1)
		c.must(err)
		c.awaitOK(2)
		if res, err := c.Do(1, c.vol, writeOp(c.image, 0, []byte("too late")), time.Minute); err != nil || res.Err != volume.EFENCED {
			t.Errorf("a write with the new disk: errno %d, %v", res.Err, err)
		}
		c.expect(1, "restarted")
	})
}

// Goal: a diskless node does not help to elect a node that lacks an acknowledged write, and no node claims
// to serve meanwhile. Method: only nodes 1 and 2 have the write. Node 1 loses its disk, and node 2 goes down.
func TestDiskless_CastsNoVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 2, 3)
		c.Crash(3)
		c.put(1, "acknowledged")
		c.FailDisk(1, false)
		c.Crash(2)
		c.Start(3)
		time.Sleep(time.Minute)
		for _, id := range []uint64{1, 3} {
			c.status(id)
			if s, err := c.Node(id).Service(context.Background(), "v"); err != nil || s.Serving || !s.CutOff {
				t.Errorf("node %d: %+v, %v", id, s, err)
			}
			if res, err := c.Do(id, c.vol, readOp(c.image, 0, 16), 10*time.Second); err == nil {
				t.Errorf("node %d reads %q", id, res.Data)
			}
		}
		if _, err := c.ReplaceDisk(1); err == nil || !strings.Contains(err.Error(), "no majority") {
			t.Fatalf("a new disk without a majority: %v", err)
		}
		c.Start(2)
		c.expect(1, "acknowledged")
	})
}

// Goal: a new disk knows that it has lost state before any other node tells it. A node that has lost
// its own record of the incarnations could not.
func TestDiskless_NewDiskKnowsItsLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 6, 3)
		c.FailDisk(1, false)
		empty := disk.NewMem(1).FS()
		c.must(c.Node(1).PrepareNewDisk(context.Background(), empty))
		if file, err := disk.ReadFile(empty, datadir.IncarnationsFile); err != nil || !bytes.Contains(file, []byte(`"lost":{"0":`)) {
			t.Errorf("its incarnations: %s, %v", file, err)
		}
	})
}

// Goal: the old disk is recognised as outdated if it is put back after its replacement has been in use.
func TestDiskless_OldDiskReturnsTooLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDisklessCase(t, 3, 3)
		c.FailDisk(1, false)
		old, err := c.ReplaceDisk(1)
		c.must(err)
		c.awaitOK(2)
		c.Crash(3)
		c.put(1, "on the new disk")
		c.Crash(1)
		c.Crash(2)
		c.Restore(1, old)
		c.Start(1)
		c.Start(3)
		if res, err := c.Do(1, c.vol, readOp(c.image, 0, 16), time.Minute); err == nil {
			t.Errorf("read %q", res.Data)
		}
		c.Start(2)
		c.expect(1, "on the new disk")
	})
}

// Goal: a new disk never makes a volume come back empty. One that was created on this node alone and has
// grown since is copied, and one whose only replica is lost has to be deleted first.
func TestDiskless_VolumesFoundedAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := &disklessCase{Cluster: New(t, 4, 1)}, context.Background()
		c.vol = c.Volume("v")
		c.image = c.create(c.vol, "image")
		c.put(1, "founded")
		_, err := c.Node(1).CreateVolume(ctx, "single", 1)
		c.must(err)
		c.Join("node2", c.token())
		c.Join("node3", c.token())
		c.wait("the growth", func() bool { return strings.Count(c.replicas(c.vol), "UpToDate") == 3 })
		time.Sleep(5 * time.Second)
		c.FailDisk(1, false)
		if _, err := c.ReplaceDisk(1); err == nil || !strings.Contains(err.Error(), "volume single has its only replica on the old disk") {
			t.Fatalf("a new disk: %v", err)
		}
		if err := c.Node(1).DeleteVolume(ctx, "single"); !errors.Is(err, replica.ErrDiskless) {
			t.Errorf("a change of the cluster through the diskless node: %v", err)
		}
		c.must(c.Node(2).DeleteVolume(ctx, "single"))
		_, err = c.ReplaceDisk(1)
		c.must(err)
		c.expect(1, "founded")
		c.awaitOK(2)
		c.equalDigests(c.vol)
	})
}

// Goal: a diskless node keeps up with the cluster: it serves a new volume, and gets a certificate from new
// keys. Its replicas move after replace_after, like those of a node that is down.
func TestDiskless_FollowsCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newDisklessCase(t, 5, 3, func(o *replica.Options) { o.ReplaceAfter = time.Minute }), context.Background()
		c.Join("node4", c.token())
		c.FailDisk(1, false)
		time.Sleep(5 * time.Second)
		c.status(2)
		other, err := c.Node(2).CreateVolume(ctx, "other", 0)
		c.must(err)
		if res, err := c.Do(1, other.ID, volume.Op{Kind: volume.GetAttr, File: volume.RootID, Gen: 1}, time.Minute); err != nil || res.Err != volume.OK {
			t.Errorf("the new volume: errno %d, %v", res.Err, err)
		}
		c.must(c.Node(2).RenewKeys(ctx))
		c.wait("the new certificate", func() bool { return c.Node(2).Keys(ctx).Nodes[0].Renewed })
		c.wait("the move", func() bool {
			for id := range uint64(3) {
				c.status(id + 2)
			}
			return c.replicas(c.vol) == "node2:UpToDate node3:UpToDate node4:UpToDate"
		})
		c.put(1, "no replica")
		c.RepairDisk(1)
		c.expect(1, "no replica")
		c.awaitOK(2)
	})
}
