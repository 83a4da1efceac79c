package group

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// ResyncStatus is how far a replica is that is being brought up to date.
type ResyncStatus struct {
	DoneBytes   uint64  `json:"done_bytes"`
	TotalBytes  uint64  `json:"total_bytes"`
	SecondsLeft float64 `json:"seconds_left"`
}

// resyncState is a resync's progress and pace.
type resyncState struct {
	mu      sync.Mutex
	running bool
	began   time.Time
	status  ResyncStatus
	pace    RateLimiter

	advanced time.Time // when it began, or last copied something; zero: no resync is needed
	left     time.Time // when the last one ended
	rounds   int       // in a row
	failure  error     // of the last try

	awaited atomic.Bool // the primary's last heartbeat says that entries wait for a majority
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

// current is the progress of a resync that is under way, else nil.
func (r *resyncState) current() *ResyncStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.running {
		return nil
	}
	s := r.status
	return &s
}

// Resyncs is the progress of a resync that is under way, else nil.
func (g *Group) Resyncs() *ResyncStatus { return g.resync.current() }

// A resync is stuck when it has copied nothing for stuckAfter, or is the stuckRounds-th in a row that began within stuckAfter of the last.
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

// ResyncStuck says why this replica's resync is not coming to an end; "": it is, or there is none.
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
