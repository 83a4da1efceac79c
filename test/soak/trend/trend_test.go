package trend

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"trinas/test/seeds"
)

// Goal: leaks are found under noise, and healthy shapes pass. Method: two hours of each shape, as a
// function of the minute, with a jitter of the tolerance and bursts of fifty times as much.
func TestJudge(t *testing.T) {
	const tolerance = 10
	type shape func(minute float64) float64
	flat := func(float64) float64 { return 100 }
	rising := func(m float64) float64 { return m }
	every := func(minutes float64) shape { return func(m float64) float64 { return math.Floor(m / minutes) } }
	since := func(minutes float64) shape { return func(m float64) float64 { return math.Mod(m, minutes) } }
	tests := []struct {
		name                   string
		value, explained, life shape
		want                   []bool // by judged life: it leaks
	}{
		{name: "flat", value: flat, want: []bool{false}},
		{name: "falling", value: func(m float64) float64 { return 500 - m }, want: []bool{false}},
		{name: "a cache that fills", value: func(m float64) float64 { return 10 * min(m, 50) }, want: []bool{false}},
		{name: "sawtooth", value: func(m float64) float64 { return 40 * since(5)(m) }, want: []bool{false}},
		{name: "one step", value: func(m float64) float64 { return 300 * every(70)(m) }, want: []bool{false}},
		{name: "follows the data", value: rising, explained: rising, want: []bool{false}},
		{name: "higher after each restart", value: func(m float64) float64 { return 100 * every(40)(m) }, life: every(40),
			want: []bool{false, false, false}},

		{name: "steady leak", value: rising, want: []bool{true}},
		{name: "leak at each fault", value: func(m float64) float64 { return 8 * every(7)(m) }, want: []bool{true}},
		{name: "leak under a sawtooth", value: func(m float64) float64 { return m + 40*since(5)(m) }, want: []bool{true}},
		{name: "leak that begins late", value: func(m float64) float64 { return 3 * max(0, m-50) }, want: []bool{true}},
		{name: "faster than the data", value: func(m float64) float64 { return 2 * m }, explained: rising, want: []bool{true}},
		{name: "flat while the data shrinks", value: flat, explained: func(m float64) float64 { return 120 - m }, want: []bool{true}},
		{name: "leak that restarts hide", value: func(m float64) float64 { return 3 * since(60)(m) }, life: every(60), want: []bool{true, true}},

		{name: "killed too often to tell", value: func(m float64) float64 { return 50 * since(10)(m) }, life: every(10)},
	}
	seeds.Each(t, 3, 20, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		for _, test := range tests {
			var samples []Sample
			for at := time.Duration(0); at < 2*time.Hour; at += 5 * time.Second {
				s := Sample{At: at, Value: test.value(at.Minutes()) + tolerance*random.Float64()}
				if random.IntN(5) == 0 {
					s.Value += 50 * tolerance
				}
				if test.explained != nil {
					s.Explained = test.explained(at.Minutes())
				}
				if test.life != nil {
					s.Life = int(test.life(at.Minutes()))
				}
				samples = append(samples, s)
			}
			results := Judge(samples, tolerance)
			if !slices.EqualFunc(results, test.want, func(r Result, leaks bool) bool { return r.Leaks == leaks }) {
				t.Errorf("%s: got %+v, want the leaks %v", test.name, results, test.want)
			}
		}
	})
}

// Goal: a long life with too few samples gets no verdict.
func TestJudge_FewSamples(t *testing.T) {
	for _, samples := range [][]Sample{nil, {{}}, {{}, {At: time.Hour}}} {
		if results := Judge(samples, 1); results != nil {
			t.Errorf("%v is judged: %+v", samples, results)
		}
	}
}
