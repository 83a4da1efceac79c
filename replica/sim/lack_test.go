package sim

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// halfLeft returns a cluster with a volume on three nodes, one of which has left it to be created again and cannot continue, since its disk
// refuses; all are up. none is a node without a replica, 0 where there is none.
func halfLeft(t *testing.T, seed uint64, size int, adjust ...func(*replica.Options)) (c *Cluster, vol volume.ID, bad, none uint64) {
	c = New(t, seed, size, append(adjust, often)...)
	vol = c.Volume("v")
	f := c.create(vol, "f")
	c.writeSlots(1, vol, f, 4, 0)
	time.Sleep(3 * time.Second)
	for id := uint64(1); id <= uint64(size); id++ {
		switch {
		case !c.hasData(id, vol):
			none = id
		case id > 1:
			bad = id
		}
	}
	c.damageCheckpoint(bad, vol)
	c.wait("the failure", func() bool { state, _ := c.replicaState(vol, bad); return state == "Failed" })
	c.wait("the others", func() bool { return strings.Count(c.replicas(vol), "UpToDate") == 2 })
	m := c.nodes[bad-1]
	m.disk.OnOp(func(op, name string, off, n int64) error { // it cannot set the old copy aside
		if op == "rename" && name == replica.VolumeDir(vol) {
			return syscall.EIO
		}
		return m.trouble.hook(op, name, off, n)
	})
	c.rebuild(bad, false)
	time.Sleep(5 * time.Second) // so that it leaves
	return c, vol, bad, none
}

// three reports whether a volume has three good replicas, a node's among them.
func (c *Cluster) three(vol volume.ID, node uint64) bool {
	got := c.replicas(vol)
	return strings.Count(got, "UpToDate") == 3 && strings.Contains(got, fmt.Sprintf("node%d:UpToDate", node))
}

// Goal: a volume whose third replica was being made by a node that is dead lacks it, and says so once, for as long as nobody
// says that the node is gone; when it leaves the cluster another node gets the replica at once, and any node may be lost then.
func TestCluster_LackAfterRemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var missing, added atomic.Int32
		c, vol, bad, none := halfLeft(t, 91, 4, func(o *replica.Options) {
			o.Log = slog.New(counter{event: "replica-missing", lines: &missing})
		}, func(o *replica.Options) {
			o.Log = slog.New(both{o.Log.Handler(), counter{event: "replica-added", lines: &added}})
		})
		c.Crash(bad)
		time.Sleep(time.Minute)
		if got := c.replicas(vol); strings.Count(got, "node") != 2 || c.missing(none, vol) != 1 || missing.Load() != 1 {
			t.Errorf("a dead node may be at it: %s, %d missing, said %d times", got, c.missing(none, vol), missing.Load())
		}
		c.remove(1, fmt.Sprintf("node%d", bad))
		began := time.Now()
		c.wait("the third replica", func() bool { return c.three(vol, none) })
		if took := time.Since(began); took > 30*time.Second || c.missing(none, vol) != 0 || added.Load() != 1 {
			t.Errorf("it took %s, %d are missing, added %d times", took, c.missing(none, vol), added.Load())
		}
		c.equalDigests(vol)
		for id := uint64(2); id <= 4; id++ {
			if id != bad && id != none {
				c.Crash(id)
			}
		}
		res, err := c.Do(1, vol, volume.Op{Kind: volume.GetAttr, File: volume.RootID, Gen: 1}, 10*time.Second)
		if err != nil || res.Err != volume.OK {
			t.Errorf("without another node: %v, errno %d", err, res.Err)
		}
	})
}

// both is two handlers.
type both [2]slog.Handler

func (b both) Enabled(context.Context, slog.Level) bool { return true }
func (b both) WithAttrs([]slog.Attr) slog.Handler       { return b }
func (b both) WithGroup(string) slog.Handler            { return b }
func (b both) Handle(ctx context.Context, r slog.Record) error {
	_ = b[0].Handle(ctx, r.Clone())
	return b[1].Handle(ctx, r)
}

// Goal: with replace_after another node gets the replica that a dead one was to make, not earlier; the dead one then
// clears up what it has, and can take a replica again.
func TestCluster_LackReplaceAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, bad, none := halfLeft(t, 92, 4, func(o *replica.Options) { o.ReplaceAfter = time.Minute })
		c.Crash(bad)
		c.nodes[bad-1].disk.OnOp(c.nodes[bad-1].trouble.hook)
		time.Sleep(50 * time.Second)
		if got := c.replicas(vol); strings.Contains(got, fmt.Sprintf("node%d:", none)) || c.missing(none, vol) != 1 {
			t.Errorf("too early: %s", got)
		}
		time.Sleep(30 * time.Second)
		if got := c.replicas(vol); !c.three(vol, none) {
			t.Errorf("after 80 s: %s", got)
		}
		c.Start(bad)
		c.wait("the lost node to clear up", func() bool { return !c.rebuilding(bad) && !c.hasData(bad, vol) })
		c.equalDigests(vol)
		c.move(1, fmt.Sprintf("node%d", none), fmt.Sprintf("node%d", bad))
		c.waitUpToDate(vol)
		c.equalDigests(vol)
	})
}

// Goal: nobody takes the place of a node that is up and at it, however long its disk holds it up.
func TestCluster_LackIsSeenTo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var said atomic.Int32
		c, vol, bad, none := halfLeft(t, 93, 4, func(o *replica.Options) {
			o.ReplaceAfter = 20 * time.Second
			o.Log = slog.New(counter{event: "replica-missing", lines: &said})
		})
		time.Sleep(time.Minute)
		c.Crash(1) // also another primary of the cluster leaves it alone
		c.Start(1)
		time.Sleep(30 * time.Second)
		if c.hasData(none, vol) || said.Load() != 0 || c.missing(none, vol) != 0 {
			t.Errorf("replicas %s, %d missing, said %d times", c.replicas(vol), c.missing(none, vol), said.Load())
		}
		c.nodes[bad-1].disk.OnOp(c.nodes[bad-1].trouble.hook)
		c.rebuilt(bad, vol)
		if !c.three(vol, bad) || c.hasData(none, vol) {
			t.Errorf("in the end: %s", c.replicas(vol))
		}
		c.equalDigests(vol)
	})
}

// Goal: where no node can take it the lack is told, with what helps; a node that joins then gets the replica by itself.
func TestCluster_LackWithoutSpare(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var said atomic.Int32
		c, vol, bad, _ := halfLeft(t, 94, 3, func(o *replica.Options) {
			o.Log = slog.New(counter{event: "replica-missing", lines: &said})
		})
		c.Crash(bad)
		c.remove(1, fmt.Sprintf("node%d", bad))
		time.Sleep(time.Minute)
		if c.missing(1, vol) != 1 || said.Load() == 0 {
			t.Errorf("replicas %s, %d missing, said %d times", c.replicas(vol), c.missing(1, vol), said.Load())
		}
		token, err := c.Node(1).NewToken(context.Background(), "")
		if err != nil {
			t.Fatal(err)
		}
		id := c.Join("new", token)
		c.wait("the third replica", func() bool { return strings.Contains(c.replicas(vol), "new:UpToDate") })
		if c.missing(id, vol) != 0 {
			t.Errorf("%d are missing", c.missing(id, vol))
		}
		c.equalDigests(vol)
	})
}

// Goal: a node that left a volume to be created again, was lost, and is back without having cleared up, gets no replica of it before it
// has: it would take the new place for the one that it had.
func TestCluster_PlacedOnceClearedUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, vol, bad, none := halfLeft(t, 92, 4, func(o *replica.Options) { o.ReplaceAfter = 20 * time.Second })
		c.Crash(bad)
		c.wait("the replica on another node", func() bool { return c.three(vol, none) })
		c.Start(bad)
		time.Sleep(5 * time.Second)
		err := c.Node(1).MoveVolume(context.Background(), "v", fmt.Sprintf("node%d", none), fmt.Sprintf("node%d", bad))
		if err == nil || !strings.Contains(err.Error(), "not yet removed its old replica") {
			t.Errorf("a move to a node that cannot clear up: %v", err)
		}
		c.Crash(none)
		time.Sleep(time.Minute)
		c.nodes[bad-1].disk.OnOp(c.nodes[bad-1].trouble.hook)
		c.wait("the replica on the node that was lost", func() bool { return c.three(vol, bad) })
		c.equalDigests(vol)
	})
}
