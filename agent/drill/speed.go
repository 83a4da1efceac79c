package drill

import (
	"fmt"
	"time"
)

// Speed has the write latencies of all nodes before, while and after a node's log was throttled. Each node
// contributes the same number of writes to each period. If After differs from Before, something else
// disturbed the measurement, such as other work on a disk.
type Speed struct {
	Victim    string  `json:"victim,omitempty"` // "" for the sum over all victims with that role
	Role      string  `json:"role"`
	Before    Latency `json:"before"`
	Meanwhile Latency `json:"meanwhile"`
	After     Latency `json:"after"`
	NewOwner  string  `json:"primary_after,omitempty"`

	MeanwhileToBefore Ratio `json:"meanwhile_to_before"`
	AfterToBefore     Ratio `json:"after_to_before"`
}

// Latency has the statistics of some writes.
type Latency struct {
	Writes int           `json:"writes"`
	P50    time.Duration `json:"p50_ns"`
	P99    time.Duration `json:"p99_ns"`
	P999   time.Duration `json:"p999_ns"`
}

// Ratio is one Latency divided by another.
type Ratio struct {
	P50  float64 `json:"p50"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
}

// phases has the write latencies in microseconds before, while and after a log was throttled. All three have
// the same length.
type phases struct{ before, meanwhile, after []int32 }

// add adds a round. Of each node it takes the first writes of each phase, as many as its shortest phase has.
func (p *phases) add(round *Round) {
	for node, before := range round.Before {
		meanwhile, after := round.Windows[node].Writes, round.After[node].Writes
		n := min(len(before.Writes), len(meanwhile), len(after))
		p.before = append(p.before, before.Writes[:n]...)
		p.meanwhile = append(p.meanwhile, meanwhile[:n]...)
		p.after = append(p.after, after[:n]...)
	}
}

func (p *phases) speed(victim, role, newOwner string) Speed {
	s := Speed{Victim: victim, Role: role, NewOwner: newOwner,
		Before: latencyOf(p.before), Meanwhile: latencyOf(p.meanwhile), After: latencyOf(p.after)}
	s.MeanwhileToBefore, s.AfterToBefore = s.Meanwhile.through(s.Before), s.After.through(s.Before)
	return s
}

func latencyOf(writes []int32) Latency {
	p := func(percent float64) time.Duration {
		return time.Duration(percentile(writes, percent)) * time.Microsecond
	}
	return Latency{Writes: len(writes), P50: p(50), P99: p(99), P999: p(99.9)}
}

// through divides by another latency. A division by 0 gives 0.
func (l Latency) through(other Latency) Ratio {
	ratio := func(a, b time.Duration) float64 {
		if b == 0 {
			return 0
		}
		return float64(a) / float64(b)
	}
	return Ratio{ratio(l.P50, other.P50), ratio(l.P99, other.P99), ratio(l.P999, other.P999)}
}

// addSpeed adds a round of a slow-disk drill.
func (r *Report) addSpeed(round *Round) {
	var inject phases
	inject.add(round)
	r.Slow = append(r.Slow, inject.speed(round.Victim, round.Role, round.To))
	if r.byRole == nil {
		r.byRole = map[string]*phases{}
	}
	if r.byRole[round.Role] == nil {
		r.byRole[round.Role] = &phases{}
	}
	r.byRole[round.Role].add(round)
	r.SlowByRole = nil
	for _, role := range []string{"primary", "secondary"} {
		if p := r.byRole[role]; p != nil {
			r.SlowByRole = append(r.SlowByRole, p.speed("", role, ""))
		}
	}
}

// speedTable has a row for each phase.
func speedTable(title string, speeds []Speed) table {
	t := table{title: fmt.Sprintf("%s, each of its syncs taking %d times as long meanwhile", title, slowFactor)}
	t.row("slow log on", "role", "when", "writes", "p50", "p99", "p99.9", "p50 to before", "p99", "p99.9", "primary after")
	for _, s := range speeds {
		victim := s.Victim
		if victim == "" {
			victim = "all"
		}
		phase := func(when string, l Latency, ratio Ratio, newOwner string) {
			t.row(victim, s.Role, when, fmt.Sprint(l.Writes), millis(l.P50), millis(l.P99), millis(l.P999),
				fmt.Sprintf("%.1f", ratio.P50), fmt.Sprintf("%.1f", ratio.P99), fmt.Sprintf("%.1f", ratio.P999), newOwner)
		}
		phase("before", s.Before, s.Before.through(s.Before), "")
		phase("meanwhile", s.Meanwhile, s.MeanwhileToBefore, s.NewOwner)
		phase("after", s.After, s.AfterToBefore, "")
	}
	return t
}
