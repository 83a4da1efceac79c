package pool

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/env"
)

// This file applies the rules of package diskhealth to the pools.

// Watch runs the monitor of a pool's disk, which needs only Check and GiveUp of d. It returns as
// diskhealth.Monitor.Run does.
func (s *Set) Watch(ctx context.Context, p *Pool, d diskhealth.Disk) error {
	d.StallAfter = s.StuckAfter
	d.PeerTime = func(ctx context.Context) (time.Duration, bool) { return s.PeerTime(ctx, p.Name) }
	d.Changed = func(trouble string) {
		if trouble == "" {
			s.Log.Info("a disk is fast again", "event", "disk-fast", "pool", p.Name, "path", p.Path())
			return
		}
		s.Log.Warn("a disk is slow, so other nodes serve its guests if they can", "event", "disk-slow", "pool", p.Name, "path", p.Path(),
			"cause", "it "+trouble)
	}
	return p.Health.Run(ctx, d)
}

// keepAttached watches a named pool until ctx ends, and attaches it again after a failure.
func (s *Set) keepAttached(ctx context.Context, p *Pool) {
	for !p.IsDefault() && ctx.Err() == nil {
		s.watchUntilFailure(ctx, p, p.dir.Load().guard)
		_, err := p.Dir()
		if err == nil || ctx.Err() != nil { // it has got another directory, or was removed
			continue
		}
		s.Log.Error("a pool is unavailable, and its replicas are out of service", "event", "pool-failed", "pool", p.Name, "path", p.Path(), "err", err)
		retrying, attached := context.WithCancel(ctx)
		env.Repeat(retrying, diskhealth.CheckEvery, func(context.Context) {
			if retrying.Err() == nil && s.reattach(p) == nil {
				s.Log.Info("a pool is available again", "event", "pool-back", "pool", p.Name, "path", p.Path())
				attached()
			}
		})
		attached()
	}
}

// watchUntilFailure returns once the guard has failed, or ctx ends.
func (s *Set) watchUntilFailure(ctx context.Context, p *Pool, g *guard) {
	if g.failure() != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	limit := max(diskhealth.RecoveryLimit, s.StuckAfter)
	var silent diskhealth.HangCounter
	stalled := false
	err := s.Watch(ctx, p, diskhealth.Disk{Check: g.check, GiveUp: func(waited time.Duration) error {
		stalled = waited >= s.StuckAfter
		// An error is an answer too. The probe may be queued behind several reads of a bad sector.
		if silent.Check(g.errors.Load(), waited > 0) >= limit {
			return fmt.Errorf("its disk has not answered for %s", limit)
		}
		if waited > 0 && waited%unmountCheckEvery == 0 {
			go g.run(g.pin.Check) // its error fails the guard
		}
		return nil
	}})
	if err == nil && stalled { // the other pools and the log have to close without it
		err = errors.New("its disk does not answer, and the node is stopping")
	}
	if err != nil {
		g.fail(err)
	}
}

// unmountCheckEvery is how often a disk that gives no answer is checked for having been unmounted, which is the
// first step in replacing it. Each of these checks may hang too.
const unmountCheckEvery = 5 * diskhealth.CheckEvery

// check is diskhealth.Disk.Check. Unless it must, it writes only to a disk that has had an error or a slow
// call, or is busy for longer than a query of its free space takes. So an idle one may spin down.
func (g *guard) check(mustProbe bool) (probed bool, err error) {
	busy := !mustProbe && g.inFlight.Load() > 0
	if busy {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-g.ctx.Done():
		}
	}
	if g.needsProbe.Swap(false) || mustProbe || busy && g.inFlight.Load() > 0 {
		return true, g.run(g.probe)
	}
	return false, g.run(g.pin.Check)
}

// reattach makes one attempt to attach an unavailable pool, and returns the pool's failure.
func (s *Set) reattach(p *Pool) error {
	old := p.dir.Load()
	if place, known := s.placeOf(p.Name); known && old.guard.failure() != nil && !old.isBusy() {
		p.attach(old, s.openDir(place)) // Replace may have given the pool another directory meanwhile
	}
	_, err := p.Dir()
	return err
}

// SpinUpTimeout is how long ProbeDisks waits. It covers the spin-up of a hard disk.
const SpinUpTimeout = 20 * time.Second

// ProbeDisks answers call.ProbeDisks, which has no content. The data disk needs none, because it never sleeps.
func (s *Set) ProbeDisks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, SpinUpTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, p := range s.List()[1:] {
		all.Go(func() { p.Health.AwaitProbe(ctx) })
	}
	all.Wait()
}
