// Package backlog estimates how long a replica's disk needs for the writes that it has accepted, and
// derives the pace of further writes from that. replica/group/DESIGN.md describes the mechanism.
//
// It must never do I/O or read a clock. Floor 0.
package backlog

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"
)

// Cost is an amount of work for a disk, in bytes of one sequential write.
type Cost int64

// Seek is the cost of starting a write at another place. It has the proportion of a hard disk, because
// the estimates matter there. For other disks, the measured speed makes up for the error.
const Seek Cost = 512 << 10

// HardDisk is the time that a hard disk takes for a Seek.
const HardDisk = time.Second / 150

// Time returns how long c takes on a disk that needs perSeek for a Seek.
func (c Cost) Time(perSeek time.Duration) time.Duration {
	return time.Duration(float64(perSeek) * float64(c) / float64(Seek))
}

// Report is the state of one replica. The zero Report slows nothing down.
type Report struct {
	Backlog time.Duration // the time that its disk needs to catch up
	PerSeek time.Duration // the time that its disk takes for a Seek; 0: unknown
}

const (
	// Burst is the backlog up to which writes are not delayed.
	Burst = 1500 * time.Millisecond
	// Steady is the backlog at which writes are admitted as fast as the disk takes them. A checkpoint
	// has to write that much, so it must be short compared with the time in which the log turns over.
	Steady = 2 * time.Second
	// A write is delayed by at most mostSlowdown times its time on the disk, and by at most longestDelay.
	mostSlowdown = 2
	longestDelay = 100 * time.Millisecond
)

// Delay returns the time between a write of that cost and the next one. It rises gradually with the
// backlog, as in the write throttle of ZFS.
func (r Report) Delay(c Cost) time.Duration {
	if r.Backlog <= Burst {
		return 0
	}
	slowdown := float64(r.Backlog-Burst) / float64(Steady-Burst)
	return min(time.Duration(float64(c.Time(r.PerSeek))*min(slowdown*slowdown, mostSlowdown)), longestDelay)
}

// Outlier is how many times slower than the majority's disks a disk may be, and still set the pace.
const Outlier = 4

// Slowest returns the report that sets a volume's pace. reports are those of its working voters, and
// majority is the number of voters that a commit needs. It reorders reports.
//
// A disk that is much slower than the majority's is left out, because it is probably dying.
func Slowest(reports []Report, majority int) (slowest Report) {
	slices.SortFunc(reports, func(a, b Report) int { return cmp.Compare(a.PerSeek, b.PerSeek) })
	for i, r := range reports {
		if i >= majority && r.PerSeek > Outlier*reports[majority-1].PerSeek {
			break
		}
		slowest = Report{max(slowest.Backlog, r.Backlog), r.PerSeek}
	}
	return slowest
}

// Bottleneck returns the index of the report that sets the pace, if that disk has at most half the speed of the
// majority's. Otherwise it returns -1. The arguments are those of Slowest.
func Bottleneck(reports []Report, majority int) int {
	sorted := slices.Clone(reports)
	perSeek := Slowest(sorted, majority).PerSeek
	if len(sorted) <= majority || perSeek == 0 || perSeek < 2*sorted[majority-1].PerSeek {
		return -1
	}
	return slices.IndexFunc(reports, func(r Report) bool { return r.PerSeek == perSeek })
}

// A sample ends when its work has taken sampleTime, or was expected to take expectedTime. The latter
// corrects a pessimistic estimate quickly. It exceeds the usual backlog, which seems to take no time
// when the kernel or a sync has written it already.
const (
	sampleTime   = 250 * time.Millisecond
	expectedTime = 2 * Steady
)

// Meter measures a disk's speed while it is busy. Its result is the median of three samples, so a
// single stall or shortcut does not count. PerSeek may be called at any time, and the other methods by one
// goroutine at a time.
type Meter struct {
	perSeek atomic.Int64
	samples [3]time.Duration // the newest first

	// The unfinished sample.
	cost Cost
	took time.Duration
}

// Assume sets the result, until measurements replace it.
func (m *Meter) Assume(perSeek time.Duration) {
	m.samples = [3]time.Duration{perSeek, perSeek, perSeek}
	m.perSeek.Store(int64(perSeek))
}

// Add records that the disk has done some work in that time.
func (m *Meter) Add(c Cost, took time.Duration) {
	m.cost, m.took = m.cost+c, m.took+took
	if m.cost <= 0 || m.took < sampleTime && m.cost.Time(m.PerSeek()) < expectedTime {
		return
	}
	m.samples = [3]time.Duration{time.Duration(float64(m.took) * float64(Seek) / float64(m.cost)), m.samples[0], m.samples[1]}
	m.cost, m.took = 0, 0
	sorted := m.samples
	slices.Sort(sorted[:])
	m.perSeek.Store(int64(sorted[1]))
}

// PerSeek returns the time that the disk takes for a Seek, or 0 if that is unknown.
func (m *Meter) PerSeek() time.Duration { return time.Duration(m.perSeek.Load()) }
