package disarm

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/test/seeds"
)

// Goal: whatever the admin's settings and HA's version are, guests can stop, and the settings return even if one
// host does not. Method: the power fails up to three times, also while the last shutdown is being undone.
func TestSite_PowerFailures(t *testing.T) {
	seeds.Each(t, 12, 100, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { powerFailures(t, seed) })
	})
}

func powerFailures(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 1))
	s := &site{isOld: random.IntN(3) == 0, stalls: random.IntN(4) == 0, policy: []string{"migrate", "migrate", "failover", "freeze"}[random.IntN(4)]}
	if !s.isOld {
		s.mode = []string{"", "", "ignore", "freeze"}[random.IntN(4)]
	}
	mode, policy, alive := s.mode, s.policy, hostNames
	s.start(t, seed)
	for range 1 + random.IntN(3) {
		callers, others := alive, []string(nil)
		if random.IntN(3) == 0 {
			callers, others = alive[:1], alive[1:]
		}
		var all sync.WaitGroup
		for _, name := range callers {
			delay := s.upTo(5 * time.Second)
			all.Go(func() {
				time.Sleep(delay)
				if outcome, err := s.suspend(name, others...); err != nil || outcome == Stops && !s.isOld && !s.stalls {
					t.Errorf("%s: %s, %v", name, outcome, err)
				}
				s.expectGuestsStop()
			})
		}
		all.Wait()
		time.Sleep(s.upTo(time.Minute))
		s.expectGuestsStop()
		for _, name := range alive {
			s.powerOff(name)
		}
		alive = hostNames[random.IntN(2):]
		for _, name := range alive {
			s.boot(name)
			time.Sleep(s.upTo(20 * time.Second))
		}
	}
	time.Sleep(time.Minute)
	s.expectRestored(mode, policy)
}

// Goal: hosts that never went down arm HA again, but not while the silent one may still run guests.
func TestRestore_OneHostLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{policy: "migrate"}
		s.start(t, 1)
		if outcome, err := s.suspend("n1"); outcome != Disarmed {
			t.Fatal(outcome, err)
		}
		s.powerOff("n1")
		time.Sleep(testDeadline / 2)
		s.expectGuestsStop()
		time.Sleep(testDeadline)
		s.expectRestored("", "migrate")
	})
}

// Goal: a host that returns early leaves HA alone while others still stop, and an admin's later choice stays.
func TestRestore_EarlyBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{policy: "migrate", isOld: true}
		s.start(t, 1)
		if outcome, err := s.suspend("n1", "n2", "n3"); outcome != Stops {
			t.Fatal(outcome, err)
		}
		s.powerOff("n1")
		s.boot("n1")
		time.Sleep(time.Minute)
		s.expectGuestsStop()
		s.change(func() { s.policy = "conditional" })
		time.Sleep(testDeadline)
		s.expectRestored("", "conditional")
	})
}

// Goal: neither a command that hangs in the kernel nor a missing quorum holds the shutdown up.
func TestSuspend_NeverHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{policy: "migrate"}
		s.start(t, 1)
		h, began := s.host("n1"), time.Now()
		h.Run = func(context.Context, string, ...string) error { <-t.Context().Done(); return nil }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, hanging := h.Suspend(ctx, nil, began.Add(testDeadline))
		s.powerOff("n2")
		s.powerOff("n3")
		if _, alone := s.suspend("n1"); hanging == nil || alone == nil || time.Since(began) != time.Minute {
			t.Errorf("%v, and %v, after %s", hanging, alone, time.Since(began))
		}
	})
}

// Goal: a host whose pmxcfs has not found its cluster yet writes nothing.
func TestQuorum_WhileStarting(t *testing.T) {
	s := &site{t: t, dir: t.TempDir()}
	s.write(".members", `{"nodename": "n1", "version": 0}`)
	_, single := s.host("n1").quorum()
	s.write("corosync.conf", "totem {\n}\n")
	if _, starting := s.host("n1").quorum(); single != nil || starting == nil {
		t.Errorf("without a cluster: %v; with one: %v", single, starting)
	}
}
