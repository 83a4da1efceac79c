package local

import (
	"context"
	"sync"
	"time"
)

// catchUpWait bounds the wait for a replica to reach its primary's position.
const catchUpWait = 10 * time.Second

// checkpointRound is the progress of CheckpointAll.
type checkpointRound struct {
	mu       sync.Mutex
	caughtUp map[*Replica]bool // has the replicas that are done; a new round gets a new map
	working  bool              // a goroutine takes the checkpoints
}

// ResetCheckpointRound makes CheckpointAll begin again.
func (sv *Supervisor) ResetCheckpointRound() {
	sv.round.mu.Lock()
	defer sv.round.mu.Unlock()
	sv.round.caughtUp = nil
}

// CheckpointAll has each replica catch up with its primary and then take a checkpoint, once per round.
// It does not wait. It returns the replicas that are not done, and those that could not catch up. Call
// it again while any is pending.
func (sv *Supervisor) CheckpointAll() (pending, behind []*Replica) {
	r := &sv.round
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.caughtUp == nil {
		r.caughtUp = map[*Replica]bool{}
	}
	for _, g := range sv.Replicas.List() {
		if caughtUp, done := r.caughtUp[g]; !done {
			pending = append(pending, g)
		} else if !caughtUp {
			behind = append(behind, g)
		}
	}
	if outcomes := r.caughtUp; len(pending) > 0 && !r.working {
		r.working = true
		sv.Go(func() { r.run(sv.Context(), pending, outcomes) })
	}
	return pending, behind
}

// run gives no outcome to a replica whose checkpoint is postponed, so that it is tried again.
func (r *checkpointRound) run(ctx context.Context, replicas []*Replica, outcomes map[*Replica]bool) {
	for _, g := range replicas {
		soon, cancel := context.WithTimeout(ctx, catchUpWait)
		caughtUp := g.CatchUp(soon) == nil
		cancel()
		if !caughtUp || g.CheckpointApplied(ctx) {
			r.mu.Lock()
			outcomes[g] = caughtUp
			r.mu.Unlock()
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.working = false
}
