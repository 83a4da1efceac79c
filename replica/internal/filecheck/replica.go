package filecheck

import (
	"context"
	"errors"

	"trinas/replica/internal/local"
	"trinas/replica/internal/readback"
	"trinas/replica/volume"
)

// This file checks the files of replicas, except for their objects. One check runs at a time in each
// pool, so a slow disk holds up no check of another.

// turn is the right to check a replica in one pool. It holds one element during a check.
type turn chan struct{}

// turnOf returns the turn of a replica's pool. The caller holds mu.
func (fc *Checker) turnOf(g *local.Replica) turn {
	if fc.turns[g.Pool.Name] == nil {
		fc.turns[g.Pool.Name] = make(turn, 1)
	}
	return fc.turns[g.Pool.Name]
}

// checkReplica waits for the turn of the replica's pool, and checks the replica.
func (fc *Checker) checkReplica(ctx context.Context, g *local.Replica, repair bool) ([]readback.Damage, error) {
	fc.mu.Lock()
	t := fc.turnOf(g)
	fc.mu.Unlock()
	select {
	case t <- struct{}{}:
		return fc.checkInTurn(ctx, t, g, repair)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// recheckReplicas starts the checks of damaged replicas that are due. It ignores their errors, because a
// check that has not finished stays due.
func (fc *Checker) recheckReplicas(ctx context.Context) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	for g, last := range fc.damaged {
		if fc.Replicas.Get(g.ID) != g { // removed, or out of service and reported as such
			delete(fc.damaged, g)
			fc.publishDamage()
		} else if t := fc.turnOf(g); last.needsRecheck(fc.Clock()) {
			select {
			case t <- struct{}{}:
				fc.Go(func() { _, _ = fc.checkInTurn(ctx, t, g, last.repair) })
			default:
			}
		}
	}
}

// checkInTurn checks a replica, and gives up the turn that the caller has taken.
func (fc *Checker) checkInTurn(ctx context.Context, t turn, g *local.Replica, repair bool) (_ []readback.Damage, err error) {
	defer func() { <-t }()
	c := fileCheck{began: fc.Clock(), repair: repair}
	if c.found, err = g.Volume.ReadBack(ctx, repair, fc.Pace(g.Pool.Name, minFileCheckRate)); err != nil {
		return nil, err
	}
	if _, err := g.Pool.Dir(); err != nil {
		return nil, err // the files of an unavailable pool only seem damaged
	}
	c.ended = fc.Clock()
	fc.logFileCheck(g.Pool, fc.replaceCheck(g, c), c, "volume", g.Name)
	// A checkpoint that fails breaks the volume, and an idle group would not notice.
	if err := g.Volume.Failure(); err != nil && !errors.Is(err, volume.ErrClosed) && g.Failure() == nil {
		g.Fail(err)
	}
	return c.found, nil
}

// replaceCheck records the newest check of a replica, and returns the one before if that left damage.
func (fc *Checker) replaceCheck(g *local.Replica, c fileCheck) (last fileCheck) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	last = fc.damaged[g]
	if fc.damaged[g] = c; len(c.unrepaired()) == 0 {
		delete(fc.damaged, g)
	}
	fc.publishDamage()
	return last
}
