package protect

import (
	"slices"
	"time"
)

// span returns about how far back the points of a running guest reach.
func (s *schedule) span() (span time.Duration) {
	for _, r := range s.rules {
		length := max(r.length, s.every)
		if r.number == nil {
			length = s.every
		}
		span += time.Duration(r.count) * length
	}
	return span
}

// expired returns the indexes of the points that no rule keeps. times is in the order in which the
// points were taken. As in Proxmox Backup Server, a rule skips the periods that an earlier rule
// covers, and counts only periods that have a point. So neither an outage nor a clock that jumps can
// expire all points.
//
// Unless the clock is steady, each period's rule keeps one more point. So a point with a wrong time
// takes the place of no other.
func (s *schedule) expired(times []time.Time, steady bool) (indexes []int) {
	times = inOrder(times, s.every)
	kept := make([]bool, len(times))
	for _, r := range s.rules {
		number := func(i int) int64 {
			if r.number == nil {
				return int64(i)
			}
			return r.number(times[i])
		}
		covered := map[int64]bool{}
		for i := range times {
			if kept[i] {
				covered[number(i)] = true
			}
		}
		left := r.count
		if !steady && r.number != nil {
			left++
		}
		for i := len(times) - 1; i >= 0 && left > 0; i-- {
			if !covered[number(i)] {
				kept[i], covered[number(i)], left = true, true, left-1
			}
		}
	}
	for i := range times {
		if !kept[i] {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// Retention says which points are kept, for those that a mirror receives.
type Retention struct{ schedule *schedule }

// ParseRetention reads rules such as "hourly=24,daily=7".
func ParseRetention(keep string) (Retention, error) {
	s, err := parseSchedule(keep, 0)
	return Retention{s}, err
}

// String returns the rules in their usual order.
func (r Retention) String() string { return r.schedule.keep() }

// Expired returns the indexes of the points that no rule keeps, never the last one. times is in the
// order in which the points were taken. steady is replica.Node.ClockIsSteady.
func (r Retention) Expired(times []time.Time, steady bool) []int {
	return r.schedule.expired(times, steady)
}

// AfterRemoval returns for how long the points of a destroyed guest are kept.
func (r Retention) AfterRemoval() time.Duration { return r.schedule.afterRemoval() }

// afterRemoval returns for how long the points of a destroyed guest are kept. No new points push them
// out, so they expire together.
func (s *schedule) afterRemoval() time.Duration { return max(s.span(), undoTime) }

// inOrder corrects the times of points that were taken under a wrong clock. It trusts the longest
// sequence of ascending times. The other points move next to their successor in it, and keep their
// distances from each other. Those after its end begin one interval later.
func inOrder(times []time.Time, every time.Duration) []time.Time {
	if slices.IsSortedFunc(times, time.Time.Compare) {
		return times
	}
	length, previous, last := make([]int, len(times)), make([]int, len(times)), 0
	for i := range times {
		length[i], previous[i] = 1, -1
		for j := range i {
			if !times[j].After(times[i]) && length[j]+1 >= length[i] {
				length[i], previous[i] = length[j]+1, j
			}
		}
		if length[i] >= length[last] {
			last = i
		}
	}
	out := slices.Clone(times)
	distance := func(i int) time.Duration { return max(0, times[i+1].Sub(times[i])) }
	for i, step := last+1, every; i < len(times); i++ {
		if i > last+1 {
			step = distance(i - 1)
		}
		out[i] = out[i-1].Add(step)
	}
	for next := last; next >= 0; next = previous[next] {
		for i := next - 1; i > previous[next]; i-- {
			if out[i] = out[i+1]; i < next-1 {
				out[i] = out[i].Add(-distance(i))
			}
			if earlier := previous[next]; earlier >= 0 && out[i].Before(times[earlier]) {
				out[i] = times[earlier]
			}
		}
	}
	return out
}
