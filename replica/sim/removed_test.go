package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// dismissed waits until a node knows that it was removed, and stops it. A further start says so too.
func (c *Cluster) dismissed(node uint64) *replica.RemovedError {
	c.t.Helper()
	var removed *replica.RemovedError
	if n := c.Node(node); n != nil {
		select {
		case <-n.Done():
		case <-time.After(30 * time.Second):
			c.t.Fatalf("node %d does not know that it was removed", node)
		}
		if !errors.As(n.Err(), &removed) {
			c.t.Fatalf("node %d stopped: %v", node, n.Err())
		}
		c.Kill(node)
	}
	if err := c.open(node); !errors.As(err, &removed) {
		c.t.Fatalf("node %d was removed, and a start says %v", node, err)
	}
	return removed
}

// lostTwo has node 1 continue alone, with something that the others have not.
func lostTwo(t *testing.T, seed uint64) (c *Cluster, vol volume.ID, f volume.Attr) {
	c = New(t, seed, 3)
	vol = c.Volume("v")
	f = c.create(vol, "f")
	c.waitUpToDate(vol)
	c.fill(1, vol, f, 4, 1)
	time.Sleep(time.Second)
	c.Crash(2)
	c.Crash(3)
	time.Sleep(time.Minute)
	c.survive(1, []string{"node2", "node3"})
	if c.fill(1, vol, f, 4, 2) != 4 {
		t.Fatal("node 1 does not go on")
	}
	return c, vol, f
}

// Goal: lost nodes that come back, one after the other or both at once, never serve what they had where they can reach the survivor: they are told,
// stop, and say so at each later start; the survivor continues. Method: virtual time, each order.
func TestRemoved_LostComeBack(t *testing.T) {
	t.Parallel()
	for i, order := range [][]uint64{{2, 3}, {3, 2}, {2}, {3}} {
		for _, pause := range []time.Duration{0, 4 * time.Second} {
			t.Run(fmt.Sprint(order, pause), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, vol, f := lostTwo(t, 420+uint64(i))
					c.Net.slowDoor = 3*time.Second - pause/2 // both would have elected each other by then
					for _, id := range order {
						c.Start(id)
						time.Sleep(pause)
					}
					for _, id := range order {
						if res, err := c.Do(id, vol, readOp(f, 0, 4096), 5*time.Second); err == nil && res.Err == volume.OK {
							t.Errorf("node %d serves what it had", id)
						}
					}
					for _, id := range order {
						if text := c.dismissed(id).Error(); !strings.Contains(text, "through node node1, because it was declared lost") || !strings.Contains(text, "trinas rescue") {
							t.Errorf("node %d says %q", id, text)
						}
					}
					if got := c.count(1, vol, f, 4, 2); got != 4 {
						t.Errorf("%d of 4 blocks are there at the survivor", got)
					}
				})
			})
		}
	}
}

// Goal: a node that was removed in good order while it was off is told so when it comes back, by whom, and takes no part; also when the cluster
// has new keys since. Method: virtual time.
func TestRemoved_WhileOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 430, 3)
		c.gather() // who has never met a node can't know it by its key
		c.Crash(3)
		if err := c.Node(2).RemoveNode(context.Background(), "node3"); err != nil {
			t.Fatal(err)
		}
		c.wait("the removal", func() bool { return len(c.Node(1).Status(context.Background()).Nodes) == 2 })
		if err := c.Node(1).RenewKeys(context.Background()); err != nil {
			t.Fatal(err)
		}
		c.Start(3)
		if text := c.dismissed(3).Error(); !strings.Contains(text, "through node node2 (node node") {
			t.Errorf("it says %q", text)
		}
	})
}

// Goal: a majority that works is not stopped by a node that went on without it in error, since only a cable was out: both serve what they have, and
// both say that there are two clusters. Also after restarts of the majority's nodes. Method: virtual time.
func TestRemoved_ForcedInError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 431, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.Transfer(vol, 2)
		c.Net.Isolate(1)
		time.Sleep(time.Minute)
		c.survive(1, []string{"node2", "node3"})
		time.Sleep(time.Minute)
		if a, b := c.fill(1, vol, f, 4, 1), c.fill(2, vol, f, 4, 2); a != 4 || b != 4 {
			t.Fatalf("%d and %d of 4 writes were acknowledged", a, b)
		}
		c.Net.Rejoin(1)
		split := func(node uint64, others string) func() bool {
			return func() bool {
				s := c.Node(node).Status(context.Background()).Cluster.Split
				return s != nil && strings.Join(s.Nodes, ",") == others
			}
		}
		c.wait("node 1 to see it", split(1, "node2,node3"))
		c.wait("node 2 to see it", split(2, "node1"))
		c.Restart(2)
		time.Sleep(5 * time.Second)
		c.Restart(3)
		time.Sleep(20 * time.Second)
		c.wait("node 3 to see it", split(3, "node1"))
		for node, content := range map[uint64]byte{1: 1, 2: 2, 3: 2} {
			if got := c.count(node, vol, f, 4, content); got != 4 {
				t.Errorf("%d of 4 blocks of its cluster are there through node %d", got, node)
			}
			if c.fill(node, vol, f, 4, content) != 4 {
				t.Errorf("node %d does not serve writes", node)
			}
		}
	})
}

// Goal: the same where the cable is back right after it. Method: virtual time.
func TestRemoved_ForcedInHaste(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 433, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.Transfer(vol, 2)
		time.Sleep(20 * time.Second)
		c.Net.Isolate(1)
		time.Sleep(10 * time.Second)
		c.survive(1, []string{"node2", "node3"})
		c.Net.Rejoin(1)
		time.Sleep(10 * time.Second)
		if c.fill(2, vol, f, 4, 2) != 4 || c.fill(3, vol, f, 4, 3) != 4 {
			t.Error("the majority was stopped")
		}
	})
}

// Goal: the same where a node of the majority has lost its power, and first meets the survivor when it starts again: what it has on its disk is from
// before, and its neighbour knows better. Method: virtual time.
func TestRemoved_ForcedInErrorThenCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 432, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.Transfer(vol, 2)
		c.Net.Isolate(1)
		time.Sleep(time.Minute)
		c.survive(1, []string{"node2", "node3"})
		time.Sleep(time.Minute)
		if c.fill(2, vol, f, 4, 2) != 4 {
			t.Fatal("the majority does not serve")
		}
		c.Crash(2)
		c.Net.Rejoin(1)
		c.Start(2)
		time.Sleep(10 * time.Second)
		if got := c.count(2, vol, f, 4, 2); got != 4 || c.fill(3, vol, f, 4, 3) != 4 {
			t.Errorf("%d of 4 blocks are there, or the majority does not go on", got)
		}
	})
}
