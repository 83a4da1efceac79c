package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: a takeover fences the named node although it is in touch, and no other, whichever node is the primary.
func TestCluster_TakeOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 5, 3)
		vol, ctx := c.Volume("v"), context.Background()
		f := c.create(vol, "disk")
		for primary := uint64(1); primary <= 3; primary++ {
			c.Transfer(vol, primary)
			c.must(c.activate(2, "disk", time.Minute))
			c.must(c.activate(3, "disk", time.Minute))
			_, err := c.Node(1).TakeOver(ctx, "v", "disk", []string{"node2"})
			c.must(err)
			s, err := c.Node(1).ImageState(ctx, "v", "disk")
			if err != nil || s.Stale || !slices.Equal(s.Writers, []string{"node1", "node3"}) || !slices.Equal(s.Barred, []string{"node2"}) {
				t.Errorf("primary %d: %+v, %v", primary, s, err)
			}
			if res, err := c.Do(2, vol, writeOp(f, 0, []byte("late")), time.Minute); err != nil || res.Err != volume.EFENCED {
				t.Errorf("primary %d: a late write: errno %d, %v", primary, res.Err, err)
			}
		}
	})
}

// Goal: the rollback of an inactive image is one log entry, so a crash cannot leave the image active.
func TestSnapshot_RollbackActivatesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var said atomic.Int32
		c := New(t, 5, 3, func(o *replica.Options) { o.Log = slog.New(counter{event: "image-active", lines: &said}) })
		ctx, paths := context.Background(), []string{"disk"}
		c.create(c.Volume("v"), "disk")
		c.must(c.Node(1).TakeSnapshot(ctx, "v", "s", paths))
		c.must(c.Node(2).Rollback(ctx, "v", "s", paths, false))
		if said.Load() != 0 {
			t.Error("the image was activated")
		}
	})
}

// Goal: every listed snapshot can be cloned and deleted, also where three images have had the same path and snapshot name.
func TestSnapshot_PathUsedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 5, 3)
		vol, ctx, n := c.Volume("v"), context.Background(), c.Node(1)
		do := func(op volume.Op) volume.Result {
			res, err := c.Do(1, vol, op, time.Minute)
			c.must(err)
			return res
		}
		for size := 1; size <= 3; size++ {
			do(volume.Op{Kind: volume.Remove, File: volume.RootID, Gen: 1, Name: "f"})
			do(writeOp(c.create(vol, "f"), 0, make([]byte, size)))
			c.must(n.TakeSnapshot(ctx, "v", "same", []string{"f"}))
			c.must(n.TakeSnapshot(ctx, "v", fmt.Sprint("only", size), []string{"f"}))
		}
		all, err := n.Snapshots(ctx, "v", "f", false)
		if err != nil || len(all) != 6 {
			t.Fatalf("%d snapshots, %v", len(all), err)
		}
		for i, s := range all {
			address, clone := s.Address(all), fmt.Sprint("clone", i)
			if plain := s.Name != "same" || !s.Removed; plain != (address == "f") {
				t.Errorf("%+v has the address %s", s, address)
			}
			c.must(n.CloneImage(ctx, "v", address, s.Name, clone))
			if got := do(volume.Op{Kind: volume.Lookup, File: volume.RootID, Gen: 1, Name: clone}).Obj.After.SizeBytes; got != s.SizeBytes {
				t.Errorf("the clone of %s of %s has %d bytes, want %d", s.Name, address, got, s.SizeBytes)
			}
			c.must(n.DeleteSnapshot(ctx, "v", s.Name, []string{address}))
		}
		if err := n.DeleteSnapshot(ctx, "v", "same", []string{"f"}); !errors.Is(err, replica.ErrNoSnapshot) {
			t.Errorf("after all are deleted: %v", err)
		}
	})
}
