package admit

import "time"

// This file throttles large writes to keep the latency of small writes low.
//
// Replicas receive entries in order, over one connection. A synced write of 4 KiB therefore waits
// until all earlier entries have crossed the network. Beside an unthrottled restore at 1 Gbit/s,
// that takes 25 times as long as with this file, which costs the restore a sixth of its speed. So
// large operations are admitted to the log no faster than they complete. The byte limit that meets a
// target latency is estimated from the latency of each operation, as in TCP Vegas (Brakmo and
// Peterson, 1995).

const (
	// LargeBytes is the size from which an operation is large.
	LargeBytes = 64 << 10
	// largeLeast is the number of large operations that may always be in flight: one on the network
	// while another is being synced. Sending a WRITE of 1 MiB to two followers takes 17 ms at 1
	// Gbit/s, so Linux clients are asked to write 256 KiB at a time (wtpref in nfsgw's FSINFO), and
	// nfsgw/drive splits writes into that size.
	largeLeast = 2
)

// largeWrites counts the large operations in flight. Guarded by Queue.mu.
type largeWrites struct {
	number, bytes int
	limitBytes    int // applies only beyond largeLeast operations

	waitedAt time.Time // when one last had to wait for the others

	bytesPerSecond float64 // see LimitLargeWrites
	schedule
}

func (l *largeWrites) isFull() bool { return l.number >= largeLeast && l.bytes >= l.limitBytes }

// learn adjusts the limit, up to mostBytes, to the latency of an operation that was in flight with
// that many bytes.
func (l *largeWrites) learn(bytes, mostBytes int, took, target time.Duration) {
	fits := float64(bytes) * float64(target) / float64(max(took, time.Microsecond))
	l.limitBytes += (int(min(fits, float64(mostBytes))) - l.limitBytes) / 4
}

// longestLargeDelay bounds the time between two large operations under LimitLargeWrites.
const longestLargeDelay = 500 * time.Millisecond

// LimitLargeWrites spaces out the large operations to a rate. 0 ends that.
func (q *Queue) LimitLargeWrites(bytesPerSecond float64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.large.bytesPerSecond = bytesPerSecond; bytesPerSecond == 0 {
		q.large.lift(q)
	}
}

// chargeLarge notes the start of a large operation. It needs mu.
func (q *Queue) chargeLarge(bytes int, now time.Time) {
	if rate := q.large.bytesPerSecond; rate > 0 {
		q.large.delay(q, time.Duration(min(float64(bytes)/rate, longestLargeDelay.Seconds())*float64(time.Second)), now)
	}
}

// LargeWritesWaited reports whether a large operation has had to wait for others within that time.
func (q *Queue) LargeWritesWaited(within time.Duration) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return time.Since(q.large.waitedAt) < within
}
