// Package trend tells a resource that leaks from one that fluctuates, settles or follows the data. It
// must never call a series healthy that is too short to show a leak.
package trend

import (
	"slices"
	"time"
)

// MinSpan is the shortest life that is judged. Its first quarter is long enough for the restore
// points and the copies of the soak to reach their final number.
const MinSpan = 16 * time.Minute

// minSamples is the least that each quarter of a life needs.
const minSamples = 10

// Sample is one reading of a resource.
type Sample struct {
	At time.Duration
	// Life changes whenever the resource starts afresh, as memory does at a restart.
	Life  int
	Value float64
	// Explained is the part of Value that the stored data accounts for.
	Explained float64
}

// Result is the verdict on one life of a resource.
type Result struct {
	From, To time.Duration
	// Floors are the unexplained use in the second, third and fourth quarter.
	Floors [3]float64
	Leaks  bool
}

// Judge returns a result for each life that is long enough. The samples are in the order of time.
//
// The first quarter of a life is its warm-up. Each other quarter is reduced to its floor, the tenth
// percentile, which ignores bursts. A resource leaks if its floor rises by more than tolerance twice
// in a row. A single step, as when a node takes over a guest, is therefore no leak.
func Judge(samples []Sample, tolerance float64) []Result {
	var results []Result
	for _, life := range Lives(samples) {
		if r, ok := judgeLife(life, tolerance); ok {
			results = append(results, r)
		}
	}
	return results
}

// Lives splits samples wherever their Life changes.
func Lives(samples []Sample) (lives [][]Sample) {
	first := 0
	for i := range samples {
		if i+1 == len(samples) || samples[i+1].Life != samples[i].Life {
			lives, first = append(lives, samples[first:i+1]), i+1
		}
	}
	return lives
}

func judgeLife(life []Sample, tolerance float64) (r Result, ok bool) {
	r.From, r.To = life[0].At, life[len(life)-1].At
	if r.To-r.From < MinSpan {
		return r, false
	}
	var quarters [4][]float64
	for _, s := range life {
		q := min(3, 4*(s.At-r.From)/(r.To-r.From))
		quarters[q] = append(quarters[q], s.Value-s.Explained)
	}
	for i, values := range quarters[1:] {
		if len(values) < minSamples {
			return r, false
		}
		slices.Sort(values)
		r.Floors[i] = values[len(values)/10]
	}
	r.Leaks = r.Floors[1]-r.Floors[0] > tolerance && r.Floors[2]-r.Floors[1] > tolerance
	return r, true
}
