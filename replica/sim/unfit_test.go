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
		c.longestWrite(other, busy, f, 10*time.Second)
		c.Node(slow).Gather(t.Context())
		if err := c.Node(slow).Activate(t.Context(), "single", "new"); !errors.Is(err, replica.ErrUnfit) {
			t.Errorf("a new image: %v", err)
		}
		if err := c.Node(slow).Activate(t.Context(), "single", "has"); err != nil {
			t.Errorf("an image that is active there: %v", err)
		}
	})
}
