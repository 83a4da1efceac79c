package admit

import (
	"time"
)

// This file throttles large writes to keep the latency of small writes low.
//
// Replicas receive entries in order, over one connection. A synced write of 4 KiB therefore waits
// until all earlier entries have crossed the network. Beside an unthrottled restore at 1 Gbit/s,
// that takes 25 times as long as with this file, which costs the restore a sixth of its speed. So
// large operations are admitted to the log no faster than they complete. The others wait outside
// the log, where they delay nothing. The byte limit that meets a target latency is estimated from
// the latency of each operation, as in TCP Vegas (Brakmo and Peterson, 1995).
const (
	// LargeBytes is the size from which an operation is large.
	LargeBytes = 64 << 10
	// largeLeast is the number of large operations that may always be in flight: one on the network
	// while another is being synced. Sending a WRITE of 1 MiB to two followers takes 17 ms at 1
	// Gbit/s, so Linux clients are asked to write 256 KiB at a time (wtpref in nfsgw's FSINFO), and
	// nfsgw/drive splits writes into that size.
	largeLeast = 2
)

// largeWriteThrottle limits a group's large proposals in flight, and admits them in the order of their
// arrival. Guarded by Budget.mu.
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
