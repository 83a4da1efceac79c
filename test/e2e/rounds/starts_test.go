package rounds

import (
	"testing"
	"time"
)

// Goal: every start is reported in the quarter of its round, also of rounds that cannot be divided by four, and
// nothing of a quarter without any.
func TestStarts(t *testing.T) {
	for name, c := range map[string]struct {
		rounds int
		starts map[int][]time.Duration // by round, from 0
		want   string
	}{
		"200": {200, map[int][]time.Duration{0: {3 * time.Second, time.Second}, 49: {2 * time.Second}, 50: {4 * time.Second}, 199: {time.Second, 1500 * time.Millisecond}},
			"= starts of agents in rounds 1 to 50: 3, p50 2.00 s, longest 3.00 s\n" +
				"= starts of agents in rounds 51 to 100: 1, p50 4.00 s, longest 4.00 s\n" +
				"= starts of agents in rounds 151 to 200: 2, p50 1.00 s, longest 1.50 s\n"},
		"6": {6, map[int][]time.Duration{0: {time.Second}, 1: {time.Second}, 2: {time.Second}, 3: {time.Second}, 4: {time.Second}, 5: {2 * time.Second}},
			"= starts of agents in rounds 1 to 2: 2, p50 1.00 s, longest 1.00 s\n" +
				"= starts of agents in rounds 3 to 3: 1, p50 1.00 s, longest 1.00 s\n" +
				"= starts of agents in rounds 4 to 5: 2, p50 1.00 s, longest 1.00 s\n" +
				"= starts of agents in rounds 6 to 6: 1, p50 2.00 s, longest 2.00 s\n"},
		"1":    {1, map[int][]time.Duration{0: {time.Second}}, "= starts of agents in rounds 1 to 1: 1, p50 1.00 s, longest 1.00 s\n"},
		"none": {5, nil, ""},
	} {
		s := starts{rounds: c.rounds}
		for round := range c.rounds {
			s.begin(round)
			for _, took := range c.starts[round] {
				s.add(took)
			}
		}
		if got := s.report(); got != c.want {
			t.Errorf("%s rounds:\n%swant\n%s", name, got, c.want)
		}
	}
}
