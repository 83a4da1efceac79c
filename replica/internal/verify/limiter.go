package verify

import (
	"cmp"
	"context"
	"sync"
	"time"

	"trinas/replica/internal/readback"
)

// This file paces what verifications, repairs and file checks read. They share one limiter in each pool.

const (
	// unscheduledInterval stands in for the interval if verifications run only on request.
	unscheduledInterval = 7 * 24 * time.Hour

	// While guests use the pool, each read counts busyFactor times its duration, so reading takes a third
	// of the time. Unlike a rate, that counts seeks, and yields more when guests make each read take longer.
	busyFactor = 3
	// leastPause makes reads come in bursts. After each request of a guest, a hard disk has to seek back.
	leastPause = 500 * time.Millisecond
	// A pool is idle once its guests have done nothing for idleAfter. That is checked every guestsEvery.
	idleAfter   = 2 * time.Second
	guestsEvery = 50 * time.Millisecond
	// longestRead is the most that one read counts. A longer one has met a bad sector or a slow node.
	longestRead = time.Second
	// rateEvery is how often the rate is computed. A verification can take days, while the data grows.
	rateEvery = time.Second
)

// RateFor returns the bytes per second at which dataBytes are verified in half of interval. The
// other half allows for pauses, and for a disk that is busy with guests.
func RateFor(dataBytes uint64, interval time.Duration) int64 {
	return int64(2 * float64(dataBytes) / cmp.Or(interval, unscheduledInterval).Seconds())
}

// limiter is the state of one pool.
type limiter struct {
	// scanTurn is taken for a scan. Two at once would make a hard disk seek for every read.
	scanTurn turn

	mu                         sync.Mutex
	next                       time.Time // when the reads so far are within the limits
	guestWork                  uint64    // as of checkedAt
	checkedAt, busyAt, ratedAt time.Time
	rate                       int64
}

func (vf *Verifier) limiterOf(pool string) *limiter {
	l, _ := vf.limiters.LoadOrStore(pool, &limiter{})
	return l.(*limiter)
}

// Pace returns the pace for one sequence of reads in a pool, by one goroutine. The time between two calls
// counts as the time of a read. leastRate, in bytes per second, overrides a lower rate.
func (vf *Verifier) Pace(pool string, leastRate int64) readback.Pace {
	if vf.BytesPerSecond == 0 {
		return readback.Unpaced
	}
	l, readBegan := vf.limiterOf(pool), time.Now()
	return func(ctx context.Context, bytes int) error {
		if pause := vf.count(pool, l, bytes, leastRate, readBegan); pause >= leastPause {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
		readBegan = time.Now()
		return ctx.Err()
	}
}

// count adds the next read's bytes and the last one's time to a limiter, and returns the pause that is due.
func (vf *Verifier) count(pool string, l *limiter, bytes int, leastRate int64, readBegan time.Time) time.Duration {
	busy := vf.isBusy(pool, l)
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Sub(l.ratedAt) >= rateEvery {
		if l.rate, l.ratedAt = vf.BytesPerSecond, now; vf.FollowsData {
			l.rate = max(l.rate, RateFor(vf.dataBytes(pool), vf.Interval))
		}
	}
	took := min(now.Sub(readBegan), longestRead)
	cost := time.Duration(float64(bytes) / float64(max(l.rate, leastRate)) * float64(time.Second))
	switch {
	case busy:
		cost = max(cost, busyFactor*took)
	case vf.FollowsData:
		return 0
	}
	if began := now.Add(-took); l.next.Before(began) {
		l.next = began
	}
	l.next = l.next.Add(cost)
	return l.next.Sub(now)
}

// isBusy reports whether guests use a pool. Run calls it too, so that the first read knows.
func (vf *Verifier) isBusy(pool string, l *limiter) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.checkedAt) >= guestsEvery {
		if work := vf.Host.GuestWork(pool); work != l.guestWork {
			l.guestWork, l.busyAt = work, time.Now()
		}
		l.checkedAt = time.Now()
	}
	return time.Since(l.busyAt) < idleAfter
}

// dataBytes returns the allocated bytes of this node's replicas in a pool.
func (vf *Verifier) dataBytes(pool string) (n uint64) {
	for _, g := range vf.Host.Replicas() {
		if g.Volume != nil && g.Pool == pool {
			n += g.Volume.UsedBytes()
		}
	}
	return n
}
