package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/test/seeds"
)

const shutdownLimit = 5 * time.Minute

// withGuests has a guest write on each data node. Two of them get a witness. Each has an active image.
func withGuests(t *testing.T, seed uint64, dataNodes int, play func(c *poolCase, guests map[uint64]*steadyGuests)) {
	synctest.Test(t, func(t *testing.T) {
		c, guests := newPoolCase(New(t, seed, dataNodes, summed), dataNodes == 2), map[uint64]*steadyGuests{}
		for _, id := range nodesUpTo(uint64(dataNodes)) {
			name := fmt.Sprint("disk", id)
			image := c.create(c.fast, name)
			c.must(c.Node(id).Activate(t.Context(), "fast", name))
			guests[id] = c.startGuests(c.fast, image, blockBytes, 100*time.Millisecond, id)
			defer guests[id].stop()
		}
		for _, id := range nodesUpTo(3) {
			c.awaitOK(id)
		}
		play(c, guests)
	})
}

// Goal: when all hosts shut down, in any order and with any spacing, no guest hangs, and all nodes end soon after the
// last guest.
func TestShutdown_All(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds.List(t, 4, 16) {
		rng := rand.New(rand.NewPCG(seed, 0))
		withGuests(t, seed, 2+int(seed%2), func(c *poolCase, guests map[uint64]*steadyGuests) {
			var hosts sync.WaitGroup
			began, last := time.Now(), time.Duration(0)
			for _, id := range nodesUpTo(3) {
				after := time.Duration(rng.IntN(3)) * 10 * time.Second // often at the same moment
				last = max(last, after)
				hosts.Go(func() {
					if time.Sleep(after); guests[id] != nil {
						guests[id].mustContinue(3*time.Second, id)
						guests[id].stop()
					}
					c.shutDown(id, shutdownLimit)
				})
			}
			if hosts.Wait(); time.Since(began) > last+10*time.Second {
				c.t.Errorf("seed %d: the last guest has stopped after %s, and the last node after %s", seed, last, time.Since(began))
			}
		})
	}
}

// Goal: one host of a healthy cluster does not wait. A second one waits for the guests that remain, but not once they
// have stopped.
func TestShutdown_OneByOne(t *testing.T) {
	t.Parallel()
	for dataNodes, order := range map[int][2]uint64{3: {3, 2}, 2: {2, theWitness}} {
		withGuests(t, 1, dataNodes, func(c *poolCase, guests map[uint64]*steadyGuests) {
			for id, g := range guests {
				if id != 1 {
					g.stop()
				}
			}
			if waited := c.shutDown(order[0], shutdownLimit); waited > 100*time.Millisecond {
				c.t.Errorf("the first node has waited for %s", waited)
			}
			var guest sync.WaitGroup
			guest.Go(func() {
				time.Sleep(time.Minute)
				guests[1].mustContinue(3*time.Second, 1)
				guests[1].stop()
				c.must(c.Node(1).Deactivate(c.t.Context(), "fast", "disk1"))
			})
			if waited := c.shutDown(order[1], shutdownLimit); waited < time.Minute || waited > time.Minute+2*time.Second {
				c.t.Errorf("the second node has waited for %s", waited)
			}
			guest.Wait()
		})
	}
}

// Goal: hosts that begin up to 30 s apart all stay until the last one's guests and HA have ended, and no longer.
// Beside a witness that stays up, either data node alone then serves. Method: each host runs trinas shutdown, or all
// begin before the first has finished. HA ends some time after the last disk's release.
func TestShutdown_Together(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds.List(t, 4, 12) {
		rng, size := rand.New(rand.NewPCG(seed, 1)), []int{2, 3, 2, 4, 2, 5}[seed%6]
		upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
		withGuests(t, seed, size, func(c *poolCase, guests map[uint64]*steadyGuests) {
			var hosts sync.WaitGroup
			began, last, ended, byCommand := time.Now(), time.Duration(0), make([]time.Duration, size), rng.IntN(2) == 0
			for _, id := range nodesUpTo(uint64(size)) {
				delay, guestTime, haTime := upTo(30*time.Second), upTo(10*time.Second), upTo(10*time.Second)
				if !byCommand {
					guestTime += 30*time.Second - delay
				}
				last = max(last, delay+guestTime+haTime)
				hosts.Go(func() {
					time.Sleep(delay)
					c.nodes[id-1].shutdownBegun.Store(true)
					c.nodes[id-1].othersFollow.Store(byCommand)
					time.Sleep(guestTime)
					guests[id].mustContinue(3*time.Second, id)
					guests[id].stop()
					c.must(c.Node(id).Deactivate(c.t.Context(), "fast", fmt.Sprint("disk", id)))
					time.Sleep(haTime)
					c.shutDown(id, shutdownLimit)
					ended[id-1] = time.Since(began)
				})
			}
			if hosts.Wait(); slices.Min(ended) < last || slices.Max(ended) > last+10*time.Second {
				c.t.Errorf("seed %d: HA has ended after %s, and the nodes after %s", seed, last, ended)
			}
			if size == 2 {
				alone := 1 + rng.Uint64N(2)
				c.Start(alone)
				ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
				defer cancel()
				if err := c.Node(alone).Activate(ctx, "fast", "disk1"); err != nil {
					c.t.Fatalf("seed %d: node %d and the witness do not serve after stops at %s: %v", seed, alone, ended, err)
				}
				if err := c.Node(alone).SetTrash(ctx, "fast", time.Hour); err != nil {
					c.t.Fatalf("seed %d: node %d and the witness cannot change the cluster's state after stops at %s: %v", seed, alone, ended, err)
				}
				c.write(alone, 0, 1)
			}
		})
	}
}

// Goal: the wait for another host outlasts a restart of its agent, and ends if that agent stays dead, or if the
// announcement is withdrawn.
func TestShutdown_OtherHostChanges(t *testing.T) {
	t.Parallel()
	for want, change := range map[time.Duration]func(c *Cluster){
		time.Minute:      func(c *Cluster) { c.stop(3); time.Sleep(10 * time.Second); c.Start(3) },
		35 * time.Second: func(c *Cluster) { c.Crash(3) },
		5 * time.Second:  func(c *Cluster) { c.nodes[2].shutdownBegun.Store(false) },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 1, 3)
			c.nodes[2].shutdownBegun.Store(true)
			var other sync.WaitGroup
			other.Go(func() { time.Sleep(5 * time.Second); change(c) })
			if waited := c.shutDown(1, time.Minute); (waited - want).Abs() > 3*time.Second {
				t.Errorf("the node has waited for %s, want %s", waited, want)
			}
			other.Wait()
		})
	}
}

// Goal: three of four hosts stay for the guests of one that has announced nothing, because it is late or runs 0.6.0.
// The volumes could spare the second host. It does not wait if the first has been off for long.
func TestShutdown_KeepsQuorum(t *testing.T) {
	t.Parallel()
	for gap, wantsWait := range map[time.Duration]bool{10 * time.Second: true, 6 * time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 1, 3)
			c.create(c.Volume("v"), "disk")
			c.must(c.Node(1).Activate(t.Context(), "v", "disk"))
			c.Join("node4", c.token())
			time.Sleep(10 * time.Second)
			first := c.shutDown(3, time.Minute)
			time.Sleep(gap)
			if second := c.shutDown(4, 10*time.Second); first > time.Second || second >= 10*time.Second != wantsWait {
				t.Errorf("%s apart, the nodes have waited for %s and %s", gap, first, second)
			}
		})
	}
}
