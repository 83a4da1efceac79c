package admit

import (
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// This file keeps a busy image from delaying the others. A volume's writes share one log, so each
// waits for all that were admitted before it. While several images are being written, each may
// therefore have only a share of small writes in flight. An image that is alone has no limit.
//
// The share is estimated from the writes' latency, as in largewrites.go: it is the number in flight
// with which they take shareDelay times as long as on an idle volume. A slow network or disk thus keeps
// its deep queue.

const (
	// companyTime is how long the other images keep to their shares after an image's write has ended.
	companyTime = time.Second
	shareDelay  = 6
	// leastShare small writes of an image may always be in flight. With fewer it would lose more than
	// a fifth of its speed, because fewer writes would share each sync and each message.
	leastShare = 32
	mostShare  = 1024
	// forgetTime is how long the estimate of the idle latency takes to double, if no write confirms it.
	forgetTime = time.Minute
)

// shares is guarded by Queue.mu.
type shares struct {
	latest  volume.FileID // the image of the latest write
	at      time.Time     // when that write arrived or ended
	otherAt time.Time     // the same for the latest write of another image

	idle   atomic.Int64 // the shortest recent latency of a small write to an idle volume; 0: unknown
	idleAt time.Time
	share  float64 // in operations
}

func (s *shares) noteWrite(image volume.FileID, now time.Time) {
	if image != s.latest {
		s.latest, s.otherAt = image, s.at
	}
	s.at = now
}

// hasUsedShare reports whether a line of small writes has to wait. It needs mu.
func (q *Queue) hasUsedShare(l *line, now time.Time) bool {
	s := &q.shares
	if l.inFlight < max(leastShare, int(s.share)) {
		return false
	}
	otherAt, ownLines := s.at, 0
	if l.image == s.latest {
		otherAt = s.otherAt
	}
	for class := range classes {
		if q.lines[lineKey{l.image, class}] != nil {
			ownLines++
		}
	}
	return now.Sub(otherAt) < companyTime || len(q.lines) > ownLines
}

// learn takes the idle latency only from a write that was alone. Under constant load it would otherwise
// rise with the shares, and raise them in turn.
func (s *shares) learn(t Ticket, took time.Duration, now time.Time) {
	idle := time.Duration(s.idle.Load())
	switch {
	case t.alone:
		idle += time.Duration(float64(idle) * min(1, now.Sub(s.idleAt).Seconds()/forgetTime.Seconds()))
		if s.idleAt = now; idle == 0 || took < idle {
			idle = took
		}
		s.idle.Store(int64(idle))
	case t.load >= leastShare: // a shallower queue says little about a deep one
		fits := min(float64(t.load)*shareDelay*idle.Seconds()/took.Seconds(), mostShare)
		s.share += (fits - s.share) / 64
	}
}

// IdleLatency returns the latency of a small write to the idle volume, or 0. It takes no lock.
func (q *Queue) IdleLatency() time.Duration { return time.Duration(q.shares.idle.Load()) }
