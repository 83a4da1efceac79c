package group

import (
	"sync"
	"time"
)

// This file throttles large writes to keep the latency of small writes low.
//
// Replicas receive entries in order, over one connection. A synced write of 4 KiB therefore waits
// until all earlier entries have crossed the network (test/bench/README.md shows the cost during a
// restore). So large operations are admitted to the log no faster than they complete. The target is
// that the large operations in flight take largeTime. The others wait outside the log, where they
// delay nothing. The byte limit that meets the target is estimated from the latency of each
// operation, as in TCP Vegas (Brakmo and Peterson, 1995).
const (
	largeBytes = 64 << 10 // an operation of at least this size is large
	largeTime  = 5 * time.Millisecond
	// largeLeast is the number of large operations that may always be in flight: one on the network
	// while another is being synced. Sending a WRITE of 1 MiB to two followers takes 17 ms at 1
	// Gbit/s, so Linux clients are asked to write 256 KiB at a time (wtpref in nfsgw's FSINFO).
	largeLeast = 2
	// largeAlone is the number of consecutive large operations, with no small one between them,
	// after which no guest is assumed to be writing.
	largeAlone = 64
)

// largeWriteThrottle limits a group's large proposals in flight. Guarded by proposals.mu.
type largeWriteThrottle struct {
	number, bytes int
	limit         int       // byte limit; applies only beyond largeLeast proposals
	unmixed       int       // number of large proposals since the last small one
	room          sync.Cond // wakes waiting proposals in FIFO order
}

// enter waits until a proposal of n bytes can be admitted. It returns the bytes of all large
// proposals in flight, including this one.
func (l *largeWriteThrottle) enter(n int) int {
	for l.number >= largeLeast && l.bytes >= l.limit {
		l.room.Wait()
	}
	l.number++
	l.unmixed++
	l.bytes += n
	l.room.Signal() // the next waiter may fit as well
	return l.bytes
}

// leave releases the n bytes that enter admitted.
func (l *largeWriteThrottle) leave(n int) {
	l.number--
	l.bytes -= n
	l.room.Signal()
}

// learn adjusts the limit after a proposal was applied. took is the time since the proposal was
// assigned its log index, and bytes is the value that enter returned for it. logWrite estimates the
// disk's latency, which is added to the target because it is no reason to lower the limit. most is
// the upper bound of the limit.
func (l *largeWriteThrottle) learn(bytes, most int, took, logWrite time.Duration) {
	fits := float64(bytes) * float64(largeTime+2*logWrite) / float64(max(took, time.Microsecond))
	l.limit += (int(min(fits, float64(most))) - l.limit) / 4
}
