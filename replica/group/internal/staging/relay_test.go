package staging

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/copies"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// portRig is a rig whose pushes take turns on the leader's port. Its writes have a MiB each.
type portRig struct {
	*rig
	perMiB, secondHop time.Duration
	overwrites        bool // they are not staged

	// Guarded by rig.mu.
	busyUntil       time.Time
	writes, relayed int
}

func newPortRig(t *testing.T) *portRig {
	r := &portRig{rig: newRig(t)}
	r.spreader.opt.Peers = r
	r.opt.CanStage = func(*volume.Op) (bool, bool) { return !r.overwrites, false }
	return r
}

func (r *portRig) Push(ctx context.Context, _, next uint64, _ copies.Token, _ []byte) error {
	r.mu.Lock()
	takes := max(time.Until(r.busyUntil), 0) + r.perMiB
	if r.busyUntil = time.Now().Add(takes); next != 0 {
		takes += r.secondHop
		r.relayed++
	}
	r.mu.Unlock()
	return r.call(ctx, takes)
}

// copyFor writes at depth 8, and returns the share of the writes that were relayed. Overwrites congest the links.
func (r *portRig) copyFor(length time.Duration) float64 {
	r.writes, r.relayed = 0, 0
	end := time.Now().Add(length)
	var guest sync.WaitGroup
	for at := range 8 {
		guest.Go(func() {
			for time.Now().Before(end) {
				r.SetRoute(traffic.Route{Sound: []uint64{2, 3}, Needed: 1, First: 2, Congested: r.overwrites})
				r.write(r.ctx, 1, at, func() {
					r.mu.Lock()
					defer r.mu.Unlock()
					r.writes++
				})
			}
		})
	}
	guest.Wait()
	return float64(r.relayed) / float64(r.writes)
}

// Goal: few writes are relayed while that gains nothing. Once the port is the limit, as when it gets other work, nearly
// all are, whatever was measured before. A slow second link ends the relays again, although the port is still congested.
func TestRelay_FollowsThePort(t *testing.T) {
	for _, seed := range seeds.List(t, 10, 50) {
		synctest.Test(t, func(t *testing.T) {
			r, random := newPortRig(t), rand.New(rand.NewPCG(seed, 0))
			defer r.end()
			between := func(least, most time.Duration) time.Duration {
				return least + time.Duration(random.Int64N(int64(most-least)))
			}
			r.perMiB, r.secondHop = time.Millisecond/2, 10*time.Millisecond
			if share := r.copyFor(between(2*time.Second, 20*time.Second)); share > 0.2 {
				t.Errorf("seed %d: %.2f of the writes are relayed on a fast port", seed, share)
			}
			time.Sleep(between(0, 40*time.Second))
			r.perMiB = between(4*time.Millisecond, 30*time.Millisecond)
			r.secondHop, r.overwrites = r.perMiB, true
			if share := r.copyFor(200 * r.perMiB); share < 0.9 {
				t.Errorf("seed %d: only %.2f of the writes are relayed on a congested port", seed, share)
			}
			r.secondHop = 10 * r.perMiB
			if share := r.copyFor(10 * time.Second); share > 0.2 {
				t.Errorf("seed %d: %.2f of the writes are relayed over a slow link", seed, share)
			}
		})
	}
}

// Goal: relays that fail together cause one pause, and the next failure doubles it.
func TestRelay_Pause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r relayChoice
		for _, want := range []time.Duration{shortestPause, 2 * shortestPause} {
			for range spreadsInFlight {
				r.beginPause()
			}
			if got := time.Until(r.resumeAt); got != want {
				t.Errorf("the pause takes %s, want %s", got, want)
			}
			time.Sleep(want)
		}
	})
}
