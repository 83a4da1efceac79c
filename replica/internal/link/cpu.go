package link

import (
	"sync"
	"time"
)

// A probe also waits for a CPU at both ends, so saturated CPUs would make every link look faulty. While either end is
// saturated, the duration of a probe does not count, and its timeout is longer. A link that passes nothing is still
// found.

const (
	// CPUSampleEvery is the interval of CPUWatch.Sample.
	CPUSampleEvery = 500 * time.Millisecond
	// The CPUs are saturated if the process waits waitsPerRun times as long as it runs, and for at least leastWait in a
	// sample. That ratio is about the number of busy tasks per CPU. Delays begin to look like faults at about 30.
	waitsPerRun = 20
	leastWait   = CPUSampleEvery / 10
	// lastingSamples is how many such samples make the saturation a problem for the admin.
	lastingSamples = 6

	// saturatedDelay is what a saturated node tells its peers, in place of a queue delay. Releases up to 0.6.0 read it
	// as mostQueueDelay.
	saturatedDelay = time.Second
	// saturatedExcuse is how much longer a probe may then take.
	saturatedExcuse = 4500 * time.Millisecond
)

// CPUWatch detects that this process waits for a CPU. The zero value is ready, and safe for concurrent use.
type CPUWatch struct {
	mu          sync.Mutex
	ran, waited time.Duration // at the previous sample
	until       time.Duration // the CPUs count as saturated before this time
	samples     int           // that have shown the present saturation
}

// Sample records the total times for which the process has run, and has waited for a CPU.
func (w *CPUWatch) Sample(ran, waited, now time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now >= w.until {
		w.samples = 0
	}
	if ran > w.ran && waited-w.waited >= max(waitsPerRun*(ran-w.ran), leastWait) { // the totals fall when a thread ends
		w.until, w.samples = now+StableAfter, w.samples+1
	}
	w.ran, w.waited = ran, waited
}

// Lasts reports whether the CPUs have been saturated for more than a moment.
func (w *CPUWatch) Lasts() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.samples >= lastingSamples
}

// IsSaturated reports whether the CPUs were saturated within StableAfter.
func (w *CPUWatch) IsSaturated(now time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return now < w.until
}

// cpuExcuse returns saturatedExcuse if either end of a link is saturated, and otherwise 0.
func (m *Monitor) cpuExcuse(node uint64, link int) time.Duration {
	if m.CPU.IsSaturated(m.Clock()) || m.Net.QueueDelayOf(node, link) >= saturatedDelay {
		return saturatedExcuse
	}
	return 0
}
