package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/test/seeds"
)

const shutdownLimit = 5 * time.Minute

// withGuests has a guest write on each data node: on three, or on two beside a witness. Each has an active image.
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
