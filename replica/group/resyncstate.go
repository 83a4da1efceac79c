package group

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// ResyncStatus is the progress of a replica's resync.
type ResyncStatus struct {
	DoneBytes   uint64  `json:"done_bytes"`
	TotalBytes  uint64  `json:"total_bytes"`
	SecondsLeft float64 `json:"seconds_left"`
}

// resyncState holds the progress and the rate limiter of a resync.
type resyncState struct {
	mu      sync.Mutex
	running bool
	began   time.Time
	status  ResyncStatus
	pace    RateLimiter

	advanced time.Time // when the resync began or last copied data; zero: no resync is needed
	left     time.Time // when the last resync ended
	rounds   int       // number of consecutive resyncs
	failure  error     // error of the last attempt

	awaited atomic.Bool // the leader's last heartbeat said that entries are waiting for a majority
}

func (r *resyncState) progress(done, total uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.running {
		r.running, r.began = true, time.Now()
	}
	if done > r.status.DoneBytes && !r.advanced.IsZero() {
		r.advanced, r.failure = time.Now(), nil
	}
	r.status = ResyncStatus{DoneBytes: done, TotalBytes: total}
	if done > 0 {
		r.status.SecondsLeft = time.Since(r.began).Seconds() / float64(done) * float64(total-done)
	}
}

// end stops reporting progress. It does not affect the detection of a stuck resync (see leave).
func (r *resyncState) end() {
	r.mu.Lock()
	r.running = false
	r.mu.Unlock()
}

func (r *resyncState) get() ResyncStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// current returns the progress of the running resync, or nil if there is none.
func (r *resyncState) current() *ResyncStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.running {
		return nil
	}
	s := r.status
	return &s
}

// Resyncs returns the progress of the running resync, or nil if there is none.
func (g *Group) Resyncs() *ResyncStatus { return g.resync.current() }

// A resync is stuck if it has copied nothing for stuckAfter. It is also stuck after stuckRounds
// consecutive resyncs, each of which began within stuckAfter of the end of the previous one.
const (
	stuckAfter  = time.Minute
	stuckRounds = 3
)

func (r *resyncState) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.left) > stuckAfter {
		r.rounds = 0
	}
	r.rounds++
	r.advanced, r.failure = time.Now(), nil
}

// leave records that the resync started by begin is over, whether or not it succeeded.
func (r *resyncState) leave() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.advanced, r.left = time.Time{}, time.Now()
}

func (r *resyncState) interrupted(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = err
}

// ResyncStuck returns the reason why this replica's resync is not finishing. It returns "" if the
// resync is making progress or there is none.
func (g *Group) ResyncStuck() string {
	r := &g.resync
	r.mu.Lock()
	defer r.mu.Unlock()
	switch idle := time.Since(r.advanced); {
	case r.advanced.IsZero():
		return ""
	case idle >= stuckAfter && r.failure != nil:
		return fmt.Sprintf("it has copied nothing for %s (%v)", idle.Round(time.Second), r.failure)
	case idle >= stuckAfter:
		return fmt.Sprintf("it has copied nothing for %s", idle.Round(time.Second))
	case r.rounds >= stuckRounds:
		return fmt.Sprintf("it has started %d times in a row, because guests write faster than it copies", r.rounds)
	}
	return ""
}
