package sim

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: after all clocks were a day ahead, what is written has the time as its mtime, by any primary, while ctime continues
// growing. While a replica is of a version that does not know how, it is given nothing that it does not know.
func TestCluster_ClockWasAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		c := New(t, 73, 3, func(o *replica.Options) {
			o.WallClock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		vol := c.Volume("v")
		f := c.create(vol, "f")
		// written writes through each node, and gives how far the mtime then is from the time at most.
		written := func() (off time.Duration) {
			for node := uint64(1); node <= 3; node++ {
				for id := uint64(1); id <= 3; id++ {
					c.Node(id).Gather(context.Background())
				}
				before := f
				res, err := c.Do(node, vol, writeOp(f, 0, pattern(int(node))), time.Second)
				if err != nil || res.Err != volume.OK {
					t.Fatalf("write through node %d: %v, errno %d", node, err, res.Err)
				}
				if f = res.Obj.After; f.Ctime <= before.Ctime {
					t.Errorf("ctime %d after %d", f.Ctime, before.Ctime)
				}
				off = max(off, time.Since(time.Unix(0, f.Mtime)).Abs())
			}
			return off
		}
		const day = 24 * time.Hour
		ahead.Store(int64(day))
		written()
		ahead.Store(0)
		for primary := uint64(1); primary <= 3; primary++ {
			c.Transfer(vol, primary)
			if off := written(); off > time.Second {
				t.Errorf("node %d is the primary: mtime is %v off", primary, off)
			}
		}
		c.Net.SetOlder(1, true)
		c.Restart(1)
		c.waitUpToDate(vol)
		if off := written(); off < day-time.Minute {
			t.Errorf("mtime is %v off: a node of an older version has entries that it does not know", off)
		}
		c.Net.SetOlder(1, false)
		c.Restart(1)
		c.waitUpToDate(vol)
		if off := written(); off > time.Second {
			t.Errorf("all nodes are upgraded, and mtime is %v off", off)
		}
		c.equalDigests(vol)
	})
}

// Goal: the trash expires after the time that the volume has really been in service. Neither a slow clock
// at the removal, nor a jump, nor an outage shortens that, and neither restarts nor a new primary begin
// it again. A jump is reported.
func TestTrash_WrongClocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const year, keep = 365 * 24 * time.Hour, 8 * time.Minute
		var ahead atomic.Int64
		c := New(t, 5003, 3, func(o *replica.Options) {
			o.WallClock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		vol, ctx := c.Volume("v"), t.Context()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		expect := func(what string, after time.Duration, want int) {
			t.Helper()
			time.Sleep(after)
			if trash, err := c.Node(1).SnapshotsNamed(ctx, vol, volume.TrashPrefix); err != nil || len(trash) != want {
				t.Fatalf("%s: the trash has %d disks (%v), want %d", what, len(trash), err, want)
			}
		}
		must(c.Node(1).SetTrash(ctx, "v", keep))
		ahead.Store(int64(-year))
		res, err := c.Do(1, vol, volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: "images"}, time.Second)
		must(err)
		for _, kind := range []volume.Kind{volume.Create, volume.Remove} {
			op := volume.Op{Kind: kind, File: res.Obj.After.File, Gen: res.Obj.After.Gen, Name: "a.raw"}
			if kind == volume.Create {
				op.Set.Size = new(uint64(4096))
			}
			_, err := c.Do(1, vol, op, time.Second)
			must(err)
		}
		ahead.Store(int64(year))
		expect("after a jump", 5*time.Minute, 1)
		if h := c.Node(1).Known().Health; !slices.ContainsFunc(h.Problems, func(p replica.Problem) bool { return p.Check == "clock-jump" }) {
			t.Errorf("the jump is not reported: %+v", h)
		}
		next := c.Primary(vol)%3 + 1
		c.Crash(2)
		c.Crash(3)
		time.Sleep(keep) // one node runs, without a majority
		c.Crash(1)
		for id := range uint64(3) {
			c.Start(id + 1)
		}
		c.waitUpToDate(vol)
		c.Transfer(vol, next)
		expect("after an outage", 2*time.Minute, 1)
		expect("after its time", 3*time.Minute, 0)
	})
}
