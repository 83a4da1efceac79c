package admit

import (
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/backlog"
)

// This file spaces writes out while the replicas' disks have a backlog.

// pace is guarded by Queue.mu.
type pace struct {
	// disks is the latest report, plus the writes that were admitted since. The log accepts many seconds'
	// worth of a hard disk's work between two reports.
	disks backlog.Report
	schedule

	// recent holds the last blocks of recent writes, each at an index that depends on it. A write that
	// repeats or continues one of them adds no seek to the backlog.
	recent [256]uint64
}

// SetBacklog makes writes keep pace with the disks that r describes. The zero Report ends that.
func (q *Queue) SetBacklog(r backlog.Report) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pace.disks = r; r.Backlog <= backlog.Burst {
		q.pace.lift(q)
	}
}

// charge notes the start of an operation that writes data. It needs mu.
func (q *Queue) charge(r Request, now time.Time) {
	p := &q.pace
	cost := backlog.Cost(r.Writes)*backlog.Seek + backlog.Cost(r.Bytes)
	delay := p.disks.Delay(cost)
	if r.Image != 0 && p.followsRecent(r) {
		cost -= backlog.Seek
	}
	p.disks.Backlog += cost.Time(p.disks.PerSeek)
	if delay > 0 {
		p.delay(q, delay, now)
	}
}

// followsRecent reports whether a write begins in or right after the last block of a recent one, and
// remembers it.
func (p *pace) followsRecent(r Request) bool {
	const size = uint64(len(p.recent))
	image := uint64(r.Image) * 0x9e3779b97f4a7c15 // spreads the images over all numbers
	first, last := image+r.Offset/disk.BlockBytes, image+(r.End-1)/disk.BlockBytes
	follows := p.recent[first%size] == first || p.recent[(first-1)%size] == first-1
	p.recent[last%size] = last
	return follows
}
