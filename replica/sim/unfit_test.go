package sim

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
)

// Goal: an Unfit node continues with its active images also where it has no replica to look them up in.
func TestCluster_UnfitWithoutReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 44, 3)
		busy := c.Volume("v")
		single, err := c.Node(1).CreateVolume(t.Context(), "single", 1)
		c.must(err)
		c.create(single.ID, "has")
		c.create(single.ID, "new")
		other := c.Primary(single.ID)
		slow := other%3 + 1
		c.must(c.Node(slow).Activate(t.Context(), "single", "has"))
		f := c.create(busy, "f")
		c.Transfer(busy, slow)
		c.slowDisk(slow, 400*time.Millisecond)
		c.longestWrite(other, busy, f, 45*time.Second)
		c.Node(slow).Gather(t.Context())
		if err := c.Node(slow).Activate(t.Context(), "single", "new"); !errors.Is(err, replica.ErrUnfit) {
			t.Errorf("a new image: %v", err)
		}
		if err := c.Node(slow).Activate(t.Context(), "single", "has"); err != nil {
			t.Errorf("an image that is active there: %v", err)
		}
	})
}

// Goal: an Unfit node refuses only guests. It still rolls back and takes over the images of stopped ones.
func TestCluster_UnfitRollsBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 44, 3)
		vol, ctx, paths := c.Volume("v"), t.Context(), []string{"disk"}
		c.create(vol, "disk")
		c.must(c.Node(1).TakeSnapshot(ctx, "v", "s", paths))
		c.must(c.Node(1).Activate(ctx, "v", "disk"))
		f := c.create(vol, "f")
		c.Transfer(vol, 2)
		c.slowDisk(2, 400*time.Millisecond)
		c.longestWrite(1, vol, f, 45*time.Second)
		slow := c.Node(2)
		slow.Gather(ctx)
		if err := slow.Activate(ctx, "v", "disk"); !errors.Is(err, replica.ErrUnfit) {
			t.Fatalf("an activation: %v", err)
		}
		if err := slow.Rollback(ctx, "v", "s", paths, false); !errors.Is(err, replica.ErrImageInUse) {
			t.Errorf("a rollback of an image that is active on another node: %v", err)
		}
		if _, err := slow.TakeOver(ctx, "v", "disk", []string{"node1"}); err != nil {
			t.Errorf("a takeover: %v", err)
		}
		c.must(slow.Deactivate(ctx, "v", "disk"))
		if err := c.Node(1).Rollback(ctx, "v", "s", paths, false); err != nil {
			t.Errorf("a rollback on the fenced node: %v", err)
		}
	})
}
