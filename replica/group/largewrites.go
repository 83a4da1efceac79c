package group

import (
	"time"
)

// This file throttles large writes to keep the latency of small writes low.
//
// Replicas receive entries in order, over one connection. A synced write of 4 KiB therefore waits
// until all earlier entries have crossed the network (test/bench/README.md shows the cost during a
// restore). So large operations are admitted to the log no faster than they complete. The others wait
// outside the log, where they delay nothing. The byte limit that meets a target latency is estimated
// from the latency of each operation, as in TCP Vegas (Brakmo and Peterson, 1995).
const (
	largeBytes = 64 << 10 // an operation of at least this size is large
	// largeTime is how long large operations may queue in the log. mixedTime applies instead while
	// small writes wait behind them.
	largeTime = 5 * time.Millisecond
	mixedTime = 3 * time.Millisecond
	// largeLeast is the number of large operations that may always be in flight: one on the network
	// while another is being synced. Sending a WRITE of 1 MiB to two followers takes 17 ms at 1
	// Gbit/s, so Linux clients are asked to write 256 KiB at a time (wtpref in nfsgw's FSINFO), and
	// nfsgw/drive splits writes into that size.
	largeLeast = 2
	// largeAlone is the number of consecutive large entries, with no small one between them, after
	// which no guest is assumed to be writing.
	largeAlone = 64
)

// noteApplied counts an applied entry for HasSmallWrites.
func (g *Group) noteApplied(entryBytes int) {
	if entryBytes >= largeBytes {
		g.largeInARow.Add(1)
	} else if g.largeInARow.Load() != 0 {
		g.largeInARow.Store(0)
	}
}

// HasSmallWrites reports whether one of the latest entries was small. Followers know that too.
func (g *Group) HasSmallWrites() bool { return g.largeInARow.Load() < largeAlone }

// largeTarget returns the latency that large operations may have. It allows for that of the disk and
// the network, which is no reason to admit fewer.
func (g *Group) largeTarget() time.Duration {
	if idle := g.shares.idleLatency(); idle > 0 && g.HasSmallWrites() {
		return mixedTime + 3*idle // an indirect write needs up to three syncs
	}
	// These times grow with the batches, which therefore reach their full size.
	return largeTime + 2*(g.wal.LastWrite()+time.Duration(g.deposits.took.Load()))
}

// largeWriteThrottle limits a group's large proposals in flight, and admits them in the order of their
// arrival. Guarded by proposals.mu.
type largeWriteThrottle struct {
	number, bytes int
	limit         int // byte limit; applies only beyond largeLeast proposals
	waiting       []waitingWrite
}

// enter queues a proposal of n bytes. When it is admitted, the returned channel gets the bytes of all
// large proposals in flight, including this one.
func (l *largeWriteThrottle) enter(n int) <-chan int {
	w := waitingWrite{n, make(chan int, 1)}
	l.waiting = append(l.waiting, w)
	l.admit()
	return w.admitted
}

// leave releases the n bytes of an admitted proposal.
func (l *largeWriteThrottle) leave(n int) {
	l.number, l.bytes = l.number-1, l.bytes-n
	l.admit()
}

func (l *largeWriteThrottle) admit() {
	for len(l.waiting) > 0 && (l.number < largeLeast || l.bytes < l.limit) {
		w := l.waiting[0]
		l.waiting = l.waiting[1:]
		l.number, l.bytes = l.number+1, l.bytes+w.bytes
		w.admitted <- l.bytes
	}
}

// learn adjusts the limit after a proposal was applied. took is the time since the proposal was
// assigned its log index, and bytes is the value that it got from enter. most is the upper bound of
// the limit.
func (l *largeWriteThrottle) learn(bytes, most int, took, target time.Duration) {
	fits := float64(bytes) * float64(target) / float64(max(took, time.Microsecond))
	l.limit += (int(min(fits, float64(most))) - l.limit) / 4
}
