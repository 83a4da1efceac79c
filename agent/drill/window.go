package drill

import (
	"slices"
	"time"
)

const (
	pauseFloor = 20 * time.Millisecond // Window.Pauses leaves out shorter times without a reply
	maxSamples = 16384                 // the latencies that one window keeps
)

// Window has a probe's measurements between two marks.
type Window struct {
	Answers int           `json:"answers"`
	Longest time.Duration `json:"longest_ns"` // the longest time without a reply; an unfinished one counts up to the mark
	Pauses  time.Duration `json:"pauses_ns"`  // the sum of all such times of at least pauseFloor
	// Writes has the latencies of the first maxSamples writes, in microseconds.
	Writes []int32 `json:"writes_us,omitempty"`
}

// gap counts a time without a reply.
func (w *Window) gap(d time.Duration) {
	w.Longest = max(w.Longest, d)
	if d >= pauseFloor {
		w.Pauses += d
	}
}

func (w *Window) write(took time.Duration) {
	if len(w.Writes) < maxSamples {
		w.Writes = append(w.Writes, int32(min(took.Microseconds(), 1<<30)))
	}
}

// percentile returns the smallest value that at least p percent of the values do not exceed, or 0 if there
// are none.
func percentile[T int32 | time.Duration](values []T, p float64) T {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	rank := int(p/100*float64(len(sorted)) + 0.999999)
	return sorted[min(max(rank, 1), len(sorted))-1]
}
