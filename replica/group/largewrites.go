package group

import (
	"sync"
	"time"
)

// Replicas get entries in order, over one connection. So a synced write of 4 KiB waits until everything that was before it
// in the log has gone over the network (test/bench/README.md has what that costs beside a restore). Large operations
// are therefore let into the log no faster than they leave it: what is under way of them shall take largeTime, and others
// wait where nothing stands behind them. How much that is, is learnt from how long each takes, as TCP Vegas does (Brakmo and
// Peterson, 1995).
const (
	largeBytes = 64 << 10 // from here on an operation is large
	largeTime  = 5 * time.Millisecond
	// largeLeast may always be under way: one on the network while another is synced. A WRITE of 1 MiB takes 17 ms to two
	// secondaries at 1 Gbit/s, so Linux' clients are asked for 256 KiB at once (wtpref of nfsgw's FSINFO).
	largeLeast = 2
	largeAlone = 64 // so many in a row, and no small one: no guest is at work
)

// largeWriteThrottle are the large proposals of a group that are under way. Guarded by proposals.mu.
type largeWriteThrottle struct {
	number, bytes int
	limit         int       // of bytes, where there are more than largeLeast
	unmixed       int       // since the last small one
	room          sync.Cond // first come, first served
}

// enter waits until one of n bytes may be under way too, and returns the bytes of all.
func (l *largeWriteThrottle) enter(n int) int {
	for l.number >= largeLeast && l.bytes >= l.limit {
		l.room.Wait()
	}
	l.number++
	l.unmixed++
	l.bytes += n
	l.room.Signal() // there may be room for the next one as well
	return l.bytes
}

// leave ends what enter began.
func (l *largeWriteThrottle) leave(n int) {
	l.number--
	l.bytes -= n
	l.room.Signal()
}

// learn sets the limit by a proposal that was applied: it took so long from its place in the log on, and bytes were under way when it
// came. Time of the disk, about logWrite, is no reason to have less under way. most is the highest limit.
func (l *largeWriteThrottle) learn(bytes, most int, took, logWrite time.Duration) {
	fits := float64(bytes) * float64(largeTime+2*logWrite) / float64(max(took, time.Microsecond))
	l.limit += (int(min(fits, float64(most))) - l.limit) / 4
}
