package traffic

import (
	"testing"
	"time"
)

// model is a guest on node 2, which acknowledges at once, and a third replica. Rates are in MB/s.
type model struct {
	demand   float64 // of the guest
	capacity float64 // of the third replica
	flushMs  int     // it takes one batch in that time
	delayMs  int     // its acknowledgements arrive that much later
	bursts   bool    // the guest pauses for every other two seconds
}

// run returns the guest's rate, the largest backlog and the bottleneck during a minute, after three seconds.
func (m model) run() (mbPerSecond float64, mostBytes, bottleneck uint64) {
	const entryBytes, warmMs, lengthMs = 64 << 10, 3000, 60000
	d := NewDirector(0, 100*time.Millisecond, 0)
	var b Bottleneck
	var commit, first uint64
	var credit, limit, writing, synced float64
	history := make([]uint64, m.delayMs)
	for ms := 1; ms <= warmMs+lengthMs; ms++ {
		admitted := m.demand * 1e6
		if limit > 0 {
			admitted = min(admitted, limit)
		}
		if m.bursts && ms%4000 >= 2000 {
			admitted = 0
		}
		for credit += admitted / 1000; credit >= entryBytes; credit -= entryBytes {
			commit++
			d.NoteEntry(commit, entryBytes, 2, false)
		}
		if ms%m.flushMs == 0 {
			synced, writing = writing, min(float64(commit), writing+m.capacity*1000*float64(m.flushMs)/entryBytes)
		}
		history = append(history, uint64(synced))
		match := history[ms-1]
		if ms%100 == 0 {
			var slowest uint64
			limit, slowest = d.Tick(commit, []Follower{{ID: 2, Match: commit, Alive: true}, {ID: 3, Match: match, Alive: true}}, false)
			if limit >= m.demand*1e6 {
				slowest = 0
			}
			b.Tick(slowest)
		}
		if mostBytes, bottleneck = max(mostBytes, (commit-match)*entryBytes), max(bottleneck, b.Node()); ms == warmMs {
			first, mostBytes = commit, 0
		}
	}
	return float64(commit-first) * entryBytes / lengthMs / 1000, mostBytes, bottleneck
}

// Goal: a replica that is late but keeps up costs the guest almost nothing, and is not named.
func TestPace_ConstantDelay(t *testing.T) {
	for _, demand := range []float64{1, 2, 4, 10, 100} {
		for _, flushMs := range []int{1, 30, 70, 120, 200} {
			for _, delayMs := range []int{0, 50, 300} {
				m := model{demand, 2 * demand, flushMs, delayMs, false}
				if got, _, named := m.run(); got < 0.9*demand || named != 0 {
					t.Errorf("%+v: the guest gets %.1f MB/s, and the bottleneck is node %d", m, got, named)
				}
				m.bursts = true
				if got, _, _ := m.run(); got < 0.85*demand/2 {
					t.Errorf("%+v: the guest gets %.1f MB/s", m, got)
				}
			}
		}
	}
}

// Goal: beside a replica that cannot keep up, the guest gets most of that one's speed. The replica stays close, and
// is named.
func TestPace_GrowingBacklog(t *testing.T) {
	for _, capacity := range []float64{3, 20, 35, 60} {
		for _, flushMs := range []int{1, 10, 30, 50} {
			for _, excess := range []float64{1.6, 3} {
				m := model{excess * capacity, capacity, flushMs, 0, false}
				got, mostBytes, named := m.run()
				if got < 0.85*capacity || float64(mostBytes) > 1e6+0.5e6*capacity || named != 3 {
					t.Errorf("%+v: the guest gets %.1f MB/s, the backlog reaches %d KiB, and the bottleneck is node %d", m, got, mostBytes>>10, named)
				}
			}
		}
	}
}

// Goal: a replica that is far too slow sets no pace.
func TestPace_Outlier(t *testing.T) {
	if got, _, named := (model{100, 10, 10, 0, false}).run(); got < 99 || named != 0 {
		t.Errorf("the guest gets %.1f MB/s, and the bottleneck is node %d", got, named)
	}
}
