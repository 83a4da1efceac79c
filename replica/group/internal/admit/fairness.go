package admit

import (
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// This file keeps a busy image from delaying the others. A volume's writes share one log, so each
// waits for all that were admitted before it. While several images are being written, each may
// therefore have only a share in flight. Its further writes wait outside the log, where they delay
// nobody else. An image that is alone has no limit for small writes.
//
// The share of small writes is estimated from their latency, as in largewrites.go: it is the number
// in flight with which they take shareDelay times as long as on an idle volume. A slow network or
// disk thus keeps its deep queue.

const (
	// companyTime is how long an image's write makes the other images keep to their shares.
	companyTime = time.Second
	shareDelay  = 6
	// leastShare small writes of an image may always be in flight. With fewer it would lose more than
	// a fifth of its speed, because fewer writes would share each sync and each message.
	leastShare = 32
	mostShare  = 1024
	// forgetTime is how long the estimate of the idle latency takes to double, if no write confirms it.
	forgetTime = time.Minute
)

// Shares admits the writes and discards of a volume's images.
type Shares struct {
	mu     sync.Mutex
	queues map[queueKey]*imageQueue // those with writes in flight

	latest  volume.FileID // the image of the latest write
	at      time.Time     // when that write arrived
	otherAt time.Time     // when the latest write of another image arrived

	idle       atomic.Int64 // the shortest recent latency of a small write to an idle volume; 0: unknown
	idleAt     time.Time
	small      float64    // the share of small writes, in operations
	LargeShare func() int // the share of large writes, in bytes
}

type queueKey struct {
	image volume.FileID
	large bool
}

// imageQueue holds an image's small writes, or its large ones. They start in the order of their arrival.
type imageQueue struct {
	key           queueKey
	number, bytes int // in flight
	waiting       []waitingWrite
}

type waitingWrite struct {
	bytes    int
	admitted chan int // gets how much is in flight with it
}

// Ticket is a write in flight.
type Ticket struct {
	queue         *imageQueue
	number, bytes int  // number: of the queue's writes in flight at the start, including this one
	alone         bool // no other write was in flight
}

// Enter waits until a write of that many bytes may start. The wait ends when the image's earlier
// writes end, which they do at the latest with the leadership.
func (s *Shares) Enter(image volume.FileID, bytes int) Ticket {
	now := time.Now()
	s.mu.Lock()
	if image != s.latest {
		s.latest, s.otherAt = image, s.at
	}
	s.at = now
	key := queueKey{image, bytes >= LargeBytes}
	q, alone := s.queues[key], len(s.queues) == 0
	if q == nil {
		if s.queues == nil {
			s.queues = map[queueKey]*imageQueue{}
		}
		q = &imageQueue{key: key}
		s.queues[key] = q
	}
	if len(q.waiting) == 0 && s.fits(q, now) {
		defer s.mu.Unlock()
		return Ticket{q, q.start(bytes), bytes, alone}
	}
	w := waitingWrite{bytes, make(chan int, 1)}
	q.waiting = append(q.waiting, w)
	s.mu.Unlock()
	return Ticket{q, <-w.admitted, bytes, false}
}

func (q *imageQueue) start(bytes int) (number int) {
	q.number, q.bytes = q.number+1, q.bytes+bytes
	return q.number
}

func (s *Shares) fits(q *imageQueue, now time.Time) bool {
	if q.key.large { // one more than largewrites.go admits, so this costs no speed
		return q.number <= largeLeast || q.bytes <= s.LargeShare()
	}
	return q.number < max(leastShare, int(s.small)) || !s.hasCompany(q.key.image, now)
}

// hasCompany reports whether another image is being written, or was a moment ago. image must have
// a queue of small writes.
func (s *Shares) hasCompany(image volume.FileID, now time.Time) bool {
	otherAt, ownQueues := s.at, 1
	if image == s.latest {
		otherAt = s.otherAt
	}
	if s.queues[queueKey{image, true}] != nil {
		ownQueues++
	}
	return now.Sub(otherAt) < companyTime || len(s.queues) > ownQueues
}

// Leave ends a write. took is its latency since enter returned, or 0 if it has failed.
func (s *Shares) Leave(a Ticket, took time.Duration) {
	now, q := time.Now(), a.queue
	s.mu.Lock()
	defer s.mu.Unlock()
	if took > 0 && !q.key.large {
		s.learn(a, took, now)
	}
	q.number, q.bytes = q.number-1, q.bytes-a.bytes
	for len(q.waiting) > 0 && s.fits(q, now) {
		w := q.waiting[0]
		q.waiting = q.waiting[1:]
		w.admitted <- q.start(w.bytes)
	}
	if q.number == 0 {
		delete(s.queues, q.key)
	}
}

// IdleLatency needs no lock.
func (s *Shares) IdleLatency() time.Duration { return time.Duration(s.idle.Load()) }

// learn takes the idle latency only from a write that was alone. Under constant load it would otherwise
// rise with the shares, and raise them in turn.
func (s *Shares) learn(a Ticket, took time.Duration, now time.Time) {
	idle := s.IdleLatency()
	switch {
	case a.alone:
		idle += time.Duration(float64(idle) * min(1, now.Sub(s.idleAt).Seconds()/forgetTime.Seconds()))
		if s.idleAt = now; idle == 0 || took < idle {
			idle = took
		}
		s.idle.Store(int64(idle))
	case a.number >= leastShare: // a shallower queue says little about a deep one
		fits := min(float64(a.number)*shareDelay*idle.Seconds()/took.Seconds(), mostShare)
		s.small += (fits - s.small) / 64
	}
}
