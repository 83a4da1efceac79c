// Package diskhealth has the rules for a disk that fails: how it is probed, when it counts as slow, stalled or
// hung, and when it is tried again. The data disk and the named pools follow the same rules, which
// replica/DESIGN.md lists.
//
// It must never act on a judgement: its callers move the guests, and give a disk up. Floor 0.
package diskhealth

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// CheckEvery is how often a disk is checked.
	CheckEvery = time.Second
	// RecoveryLimit is how long a disk that still works may give no answer. A hard disk takes 10 s to spin up,
	// and up to 30 s for a bad sector, which one read through the page cache can meet several times.
	RecoveryLimit = 2 * time.Minute
	// SlowRequest is the duration from which a request counts as slow.
	SlowRequest = 250 * time.Millisecond

	// samples is how many probes decide whether a disk is slow. A spin-up or a bad sector delays only one.
	samples = 9
	// slowFactor is how many times slower than its peers a slow disk is. A heavy load slows all of them.
	slowFactor = 4
	// slowAtLeast keeps the guests from returning to a disk that is fast only while they are away.
	slowAtLeast = time.Minute
)

// Disk is what a Monitor needs of a disk.
type Disk struct {
	// Check accesses the disk, and may block. An error means that the disk has failed. With mustProbe, it has to
	// reach the hardware. Otherwise it may leave an idle disk asleep, and then returns probed = false.
	Check func(mustProbe bool) (probed bool, err error)
	// GiveUp is called every CheckEvery, with the time for which the current Check has run. An error means that
	// the disk has failed.
	GiveUp func(waited time.Duration) error
	// StallAfter is how long a Check may take before the disk counts as stalled.
	StallAfter time.Duration
	// PeerTime returns the longest PeakTime of the disks that hold the other replicas. ok is false if there
	// are none. It is called only while this disk's requests are slow.
	PeerTime func(context.Context) (longest time.Duration, ok bool)
	// Changed is called with the result of Trouble when the disk becomes impaired, and when that ends.
	Changed func(trouble string)
}

// Monitor judges one disk. A disk that is stalled or slow is impaired: it keeps its replicas, but serves
// guests only if no other can. All methods are safe for concurrent use.
type Monitor struct {
	// Reads counts the guests' reads in flight, behind which a probe has to queue.
	Reads atomic.Int64

	impaired atomic.Bool
	demands  chan struct{} // wakes Run; capacity 1

	mu      sync.Mutex
	stall   chan struct{} // closed while the disk is stalled
	stalled bool
	slowAt  time.Time              // when the disk was last found slow; zero once that is slowAtLeast ago
	times   [samples]time.Duration // of the latest checks, the newest first; 0 for an idle disk
	probed  chan struct{}          // closed when the next check has succeeded; nil while nobody waits for it
	ended   <-chan struct{}        // closed when Run returns; nil before the first
}

// NewMonitor returns the monitor of a sound disk.
func NewMonitor() *Monitor {
	return &Monitor{demands: make(chan struct{}, 1), stall: make(chan struct{})}
}

type checkResult struct {
	requestTime time.Duration
	err         error
	demanded    chan struct{} // see Monitor.probed
}

// Run checks a disk until that has failed, and returns why. It returns nil when ctx ends. A Check that is in
// flight then continues.
func (m *Monitor) Run(ctx context.Context, d Disk) error {
	ended := make(chan struct{})
	m.reset(ended)
	defer close(ended)
	defer m.reset(ended)
	tick := time.NewTicker(CheckEvery)
	defer tick.Stop()
	var hang HangCounter
	var checks uint64
	var results <-chan checkResult // nil between two checks
	for {
		start := false
		select {
		case <-tick.C:
			waited := hang.Check(checks, results != nil)
			if err := d.GiveUp(waited); err != nil {
				return err
			}
			if waited >= d.StallAfter {
				m.judge(d, func() { m.setStalled(true) })
			}
			start = results == nil
		case <-m.demands:
			start = results == nil
		case r := <-results:
			if results = nil; r.err != nil {
				return r.err
			}
			if m.record(ctx, d, r.requestTime); r.demanded != nil {
				close(r.demanded)
			}
		case <-ctx.Done():
			return nil
		}
		if start {
			checks++
			hang.Check(checks, true)
			results = m.startCheck(d)
		}
	}
}

func (m *Monitor) startCheck(d Disk) <-chan checkResult {
	m.mu.Lock()
	demanded := m.probed
	m.probed = nil
	// A disk whose guests have left is idle, so only probes can show that it is still slow.
	mustProbe := demanded != nil || slices.Max(m.times[:]) >= SlowRequest
	m.mu.Unlock()
	results := make(chan checkResult, 1)
	go func() {
		began, queued := time.Now(), m.Reads.Load()
		probed, err := d.Check(mustProbe)
		r := checkResult{err: err, demanded: demanded}
		if probed {
			r.requestTime = time.Since(began) / time.Duration(queued+1)
		}
		results <- r
	}()
	return results
}

// record judges the disk after it has answered.
func (m *Monitor) record(ctx context.Context, d Disk, requestTime time.Duration) {
	m.mu.Lock()
	copy(m.times[1:], m.times[:])
	m.times[0] = requestTime
	m.mu.Unlock()
	own, slow := m.RequestTime(), false
	if own >= SlowRequest {
		peers, ok := d.PeerTime(ctx)
		slow = ok && own > slowFactor*peers
	}
	m.judge(d, func() {
		m.setStalled(false)
		if slow {
			m.slowAt = time.Now()
		} else if time.Since(m.slowAt) >= slowAtLeast {
			m.slowAt = time.Time{}
		}
	})
}

// judge calls change with mu held, and reports a new state.
func (m *Monitor) judge(d Disk, change func()) {
	m.mu.Lock()
	change()
	impaired := m.stalled || !m.slowAt.IsZero()
	changed := m.impaired.Swap(impaired) != impaired
	m.mu.Unlock()
	if changed {
		d.Changed(m.Trouble())
	}
}

// setStalled needs mu.
func (m *Monitor) setStalled(stalled bool) {
	if stalled && !m.stalled {
		close(m.stall)
	} else if !stalled && m.stalled {
		m.stall = make(chan struct{})
	}
	m.stalled = stalled
}

func (m *Monitor) reset(ended <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setStalled(false)
	m.ended, m.slowAt, m.times = ended, time.Time{}, [samples]time.Duration{}
	m.impaired.Store(false)
}

// AwaitProbe has the disk probed, even if it sleeps. It returns once that has succeeded, Run has
// returned, or ctx ends.
func (m *Monitor) AwaitProbe(ctx context.Context) {
	m.mu.Lock()
	if m.probed == nil {
		m.probed = make(chan struct{})
	}
	probed, ended := m.probed, m.ended
	m.mu.Unlock()
	if ended == nil {
		return
	}
	select {
	case m.demands <- struct{}{}:
	default:
	}
	select {
	case <-probed:
	case <-ended:
	case <-ctx.Done():
	}
}

// IsImpaired reports whether the disk is stalled or slow. It takes no lock.
func (m *Monitor) IsImpaired() bool { return m.impaired.Load() }

// IsStalled reports whether the disk has not answered for Disk.StallAfter.
func (m *Monitor) IsStalled() bool {
	if !m.IsImpaired() {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stalled
}

// Stall returns a channel that is closed once the disk is stalled.
func (m *Monitor) Stall() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stall
}

// RequestTime returns the median time that the disk has lately taken for a request. It is 0 for an idle disk.
func (m *Monitor) RequestTime() time.Duration { return m.sortedTimes()[samples/2] }

// PeakTime returns the second longest of those times. Under load, the medians of equal disks differ widely.
func (m *Monitor) PeakTime() time.Duration { return m.sortedTimes()[samples-2] }

func (m *Monitor) sortedTimes() [samples]time.Duration {
	m.mu.Lock()
	times := m.times
	m.mu.Unlock()
	slices.Sort(times[:])
	return times
}

// Trouble completes the sentence "The disk ..." for an impaired disk. Otherwise it returns "".
func (m *Monitor) Trouble() string {
	switch took := m.RequestTime(); {
	case m.IsStalled():
		return "does not answer"
	case !m.IsImpaired():
		return ""
	case took < SlowRequest:
		return "was far slower than those of the other nodes a moment ago"
	default:
		return fmt.Sprintf("takes %s for a request, far longer than those of the other nodes", took.Round(10*time.Millisecond))
	}
}
