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
	overwrites        bool                 // they are not staged
	thirdLag          func() time.Duration // added to each call that node 3 takes part in; called under rig.mu

	// Guarded by rig.mu.
	busyUntil       time.Time
	writes, relayed int
	longestPush     time.Duration
}

func newPortRig(t *testing.T) *portRig {
	r := &portRig{rig: newRig(t), thirdLag: func() time.Duration { return 0 }}
	r.spreader.opt.Peers = r
	r.opt.CanStage = func(*volume.Op) (bool, bool) { return !r.overwrites, false }
	return r
}

func (r *portRig) Push(ctx context.Context, to, next uint64, _ copies.Token, _ []byte) error {
	began := time.Now()
	r.mu.Lock()
	takes := max(time.Until(r.busyUntil), 0) + r.perMiB
	if r.busyUntil = time.Now().Add(takes); next != 0 {
		takes += r.secondHop
		r.relayed++
	}
	if to == 3 || next == 3 {
		takes += r.thirdLag()
	}
	r.mu.Unlock()
	err := r.call(ctx, takes)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.longestPush = max(r.longestPush, time.Since(began))
	return err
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

// Goal: overwrites are pushed directly only to measure the port. That costs no follower its place for being a little
// late, and a write waits for a slow follower about as long as for a relay.
func TestRelay_DirectPushesOfOverwrites(t *testing.T) {
	for _, seed := range seeds.List(t, 10, 50) {
		synctest.Test(t, func(t *testing.T) {
			r, random := newPortRig(t), rand.New(rand.NewPCG(seed, 0))
			defer r.end()
			r.perMiB = time.Duration(8+random.IntN(80)) * time.Millisecond // from a gigabit to a tenth of it
			r.secondHop, r.overwrites = r.perMiB, true
			queue := 2 * spreadsInFlight * r.perMiB // what the port needs for all direct pushes in flight
			r.thirdLag = func() time.Duration { return time.Duration(random.Int64N(int64(queue / 4))) }
			if r.copyFor(speedTime + 5*time.Second); len(r.spreader.restUntil) > 0 {
				t.Errorf("seed %d: a sound follower was left out", seed)
			}
			time.Sleep(speedTime) // the direct speed expires
			r.thirdLag, r.longestPush = func() time.Duration { return time.Minute }, 0
			r.SetRoute(traffic.Route{Sound: []uint64{2, 3}, Needed: 1, First: 2, Congested: true})
			if r.burst(r.ctx, queueDepth, 1); len(r.spreader.restUntil) != 1 || r.longestPush > max(3*queue, shortestCall) {
				t.Errorf("seed %d: beside a slow follower, a push takes up to %s, and a full queue %s. Left out: %v",
					seed, r.longestPush, queue, r.spreader.restUntil)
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
