package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// Goal: a node that was restarted has its requests answered at once, however long its replica takes to open: it hears who
// leads when it is connected, and not with the next heartbeat. Method: each node in turn, which leads or not,
// at several moments between two heartbeats, on a disk that opens slowly.
func TestCluster_BackAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 81, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		const heartbeat = 100 * time.Millisecond // the default of replica.Options
		for round := range 12 {
			id := uint64(round%3 + 1)
			c.nodes[id-1].trouble.set(func(t *trouble) { t.open = 5 * time.Millisecond })
			time.Sleep(time.Second + time.Duration(round)*heartbeat/12)
			c.Restart(id)
			began := time.Now()
			res, err := c.Do(id, vol, writeOp(f, 0, bytes.Repeat([]byte{byte(round)}, 4096)), time.Minute)
			if err != nil || res.Err != volume.OK {
				t.Fatalf("write: %v, errno %d", err, res.Err)
			}
			if took := time.Since(began); took > heartbeat/5 {
				t.Errorf("round %d: the first write took %v from the node's start on", round, took)
			}
			c.waitUpToDate(vol)
		}
	})
}

// Goal: a hand-over is over at once although the process that handed over ends before all have voted. Method: the others find
// it refused, and its own vote is lost.
func TestCluster_HandOverAndGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 82, 3)
		vol := c.Volume("v")
		c.waitUpToDate(vol)
		old := c.Primary(vol)
		to := old%3 + 1
		time.Sleep(time.Second) // they have promised not to vote for another
		c.Net.Refuse(old)
		synctest.Wait()
		began := time.Now()
		go func() { _ = c.Node(old).Transfer(t.Context(), "v", c.Node(to).Name()) }()
		synctest.Wait()
		c.Net.Cut(to, old)
		for !slices.Contains(c.Node(to).Summary().Primary, "v") {
			if time.Since(began) > 50*time.Millisecond {
				t.Fatal("the vote for who was handed the leadership is held back")
			}
			time.Sleep(time.Millisecond)
		}
		c.Net.Heal(to, old)
	})
}

// Goal: a node that was away while a volume was made does not say that there is none, whatever it is asked right after its start.
func TestCluster_AskedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 340, 3)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		client := netip.MustParsePrefix("192.0.2.0/24")
		for i, ask := range []func(n *replica.Node, name string) error{
			func(n *replica.Node, name string) error { return n.Transfer(ctx, name, "node2") },
			func(n *replica.Node, name string) error { return n.Allow(ctx, name, volume.Rule{Client: client}) },
			func(n *replica.Node, name string) error { return n.Deny(ctx, name, client) },
			func(n *replica.Node, name string) error { return n.DeleteVolume(ctx, name) },
		} {
			c.Kill(3)
			name := fmt.Sprintf("v%d", i)
			short, cancel := context.WithTimeout(ctx, time.Second)
			_, err := c.Node(1).CreateVolume(short, name, 3) // it is made, and waits for node 3
			cancel()
			if err == nil {
				t.Fatal("node 3 is not away")
			}
			c.Start(3)
			if err := ask(c.Node(3), name); errors.Is(err, replica.ErrNoVolume) {
				t.Errorf("question %d: %v", i, err)
			}
		}
	})
}

// restartIntoReplay restarts node 2, which then needs that long to replay its log. Node 1 is the primary.
func (c *Cluster) restartIntoReplay(replay time.Duration) (volume.ID, volume.Attr) {
	const entries = 500
	vol := c.Volume("v")
	f := c.create(vol, "f")
	c.Transfer(vol, 1)
	c.writeOften(1, vol, f, entries)
	c.nodes[1].trouble.set(func(t *trouble) { t.apply = replay / entries })
	c.Restart(2)
	time.Sleep(10 * time.Millisecond) // for its first heartbeat response
	c.waitUpToDate(vol)
	return vol, f
}

func (c *Cluster) doWithin(limit time.Duration, node uint64, vol volume.ID, op volume.Op) {
	c.t.Helper()
	if res, err := c.Do(node, vol, op, limit); err != nil || res.Err != volume.OK {
		c.t.Fatalf("a request through node %d, within %v: %v, errno %d", node, limit, err, res.Err)
	}
}

// Goal: in a rolling restart, guests do not wait for the node that was restarted before. It is UpToDate at
// once, but as the primary it would serve nothing until it has replayed its log. Method: it is the idlest node.
func TestCluster_HandOverAvoidsReplay(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, 150 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 83, 3)
			c.Node(3).SetHostReport(replica.Machine{Health: replica.Healthy, Busy: 0.5})
			vol, f := c.restartIntoReplay(3 * time.Second)
			time.Sleep(pause)
			c.Restart(1)
			c.doWithin(50*time.Millisecond, 3, vol, writeOp(f, 0, make([]byte, 4096)))
		})
	}
}

// Goal: the primary follows the guests to a restarted node only once that has replayed its log.
func TestCluster_PrimaryFollowsAfterReplay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 84, 3)
		vol, f := c.restartIntoReplay(time.Minute)
		for end := time.Now().Add(2 * time.Minute); c.Primary(vol) != 2; time.Sleep(20 * time.Millisecond) {
			c.doWithin(500*time.Millisecond, 2, vol, readOp(f, 0, 4096))
			if time.Now().After(end) {
				t.Fatal("the primary has not followed the guest")
			}
		}
		c.doWithin(500*time.Millisecond, 2, vol, readOp(f, 0, 4096))
	})
}
