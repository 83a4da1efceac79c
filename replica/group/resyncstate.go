package group

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/text"
)

// ResyncStatus is the progress of a replica's resync. Bytes that were only compared with the
// primary's count like those that were copied.
type ResyncStatus struct {
	DoneBytes   uint64  `json:"done_bytes"`
	TotalBytes  uint64  `json:"total_bytes"`
	SecondsLeft float64 `json:"seconds_left"`
	// BytesPerSecond is the rate at which DoneBytes has grown recently.
	BytesPerSecond float64 `json:"bytes_per_second"`
	// Waiting says why no data is being copied at the moment. It is empty otherwise.
	Waiting string `json:"waiting,omitempty"`
}

const waitsForSpace = "this node is out of space: free some, or delete data in the volume"

// rateWindow is the shortest time over which the rate of a resync is averaged, once it has run for
// that long. The longest is twice as much.
const rateWindow = 15 * time.Second

// resyncState holds the progress and the rate limiter of a resync.
type resyncState struct {
	mu       sync.Mutex
	running  bool
	status   ResyncStatus
	received uint64
	samples  [2]progressSample // the rate is measured from the first one
	refused  bool
	pace     RateLimiter

	advanced time.Time // when the resync began or last received data
	left     time.Time // when the last resync ended
	rounds   int       // number of tables that consecutive resyncs have needed

	awaited atomic.Bool // the leader's last heartbeat said that entries are waiting for a majority
}

type progressSample struct {
	at   time.Time
	done uint64
}

// update calls do with the lock held, if a resync is running.
func (r *resyncState) update(do func(now time.Time)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running {
		do(time.Now())
	}
}

func (r *resyncState) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.left) > stuckAfter {
		r.rounds = 0
	}
	r.running, r.status, r.received, r.refused, r.advanced = true, ResyncStatus{}, 0, false, now
	r.samples = [2]progressSample{{at: now}, {at: now}}
}

// leave records that the resync started by begin is over, whether or not it succeeded.
func (r *resyncState) leave() {
	r.update(func(now time.Time) { r.running, r.left = false, now })
}

// advance adds to the progress. leftBytes remain to be done.
func (r *resyncState) advance(doneBytes, receivedBytes, leftBytes uint64) {
	r.update(func(now time.Time) {
		s := &r.status
		s.DoneBytes, r.received = s.DoneBytes+doneBytes, r.received+receivedBytes
		if s.TotalBytes = s.DoneBytes + leftBytes; doneBytes > 0 || leftBytes == 0 {
			s.Waiting, r.advanced = "", now
		}
		if now.Sub(r.samples[1].at) >= rateWindow {
			r.samples = [2]progressSample{r.samples[1], {now, s.DoneBytes}}
		}
	})
}

func (r *resyncState) receivesTable(received, total uint64) {
	r.update(func(now time.Time) {
		r.status.Waiting = fmt.Sprintf("it is receiving the volume's metadata (%s of %s)", text.Bytes(received), text.Bytes(total))
		r.advanced = now
	})
}

// adopted records that the copying starts from a new table.
func (r *resyncState) adopted() {
	r.update(func(now time.Time) {
		r.rounds++
		r.status.Waiting, r.advanced = "", now
		r.samples = [2]progressSample{{now, r.status.DoneBytes}, {now, r.status.DoneBytes}}
	})
}

func (r *resyncState) setWaiting(reason string) {
	r.update(func(time.Time) { r.status.Waiting = reason })
}

func (r *resyncState) interrupted(err error) { r.setWaiting(err.Error()) }

// refuse reports whether this is the first refusal of a table in this resync.
func (r *resyncState) refuse() (first bool) {
	r.update(func(time.Time) { first, r.refused = !r.refused, true })
	return first
}

func (r *resyncState) receivedBytes() (n uint64) {
	r.update(func(time.Time) { n = r.received })
	return n
}

// Resyncs returns the progress of the running resync, or nil if there is none.
func (g *Group) Resyncs() (s *ResyncStatus) {
	r := &g.resync
	r.update(func(now time.Time) {
		s = new(r.status)
		if from := r.samples[0]; s.DoneBytes > from.done && now.After(from.at) {
			s.BytesPerSecond = float64(s.DoneBytes-from.done) / now.Sub(from.at).Seconds()
			s.SecondsLeft = float64(s.TotalBytes-s.DoneBytes) / s.BytesPerSecond
		}
	})
	return s
}

// A resync is stuck if it has received nothing for stuckAfter. It is also stuck once it has needed
// stuckRounds tables, counting earlier resyncs that ended within stuckAfter of the next one.
const (
	stuckAfter  = time.Minute
	stuckRounds = 3
)

// ResyncStuck returns the reason why this replica's resync is not finishing. It returns "" if the
// resync is making progress or there is none.
func (g *Group) ResyncStuck() (reason string) {
	r := &g.resync
	r.update(func(now time.Time) {
		switch idle := now.Sub(r.advanced); {
		case idle >= stuckAfter && r.status.Waiting != "":
			reason = fmt.Sprintf("it has copied nothing for %s (%s)", idle.Round(time.Second), r.status.Waiting)
		case idle >= stuckAfter:
			reason = fmt.Sprintf("it has copied nothing for %s", idle.Round(time.Second))
		case r.rounds >= stuckRounds:
			reason = fmt.Sprintf("it has started %d times in a row, because guests write faster than it can follow", r.rounds)
		}
	})
	return reason
}
