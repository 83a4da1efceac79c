package rounds

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// parts is in how many parts the rounds are reported on: a start that takes longer with each round shows.
const parts = 4

// starts is how long agents took from their start until they answered, by part of the rounds. Starts that were
// interrupted do not count.
type starts struct {
	rounds int // in all

	mu    sync.Mutex
	round int // under way, from 0
	took  [parts][]time.Duration
}

// begin says which round is under way, from 0.
func (s *starts) begin(round int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.round = round
}

func (s *starts) add(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	part := s.round * parts / s.rounds
	s.took[part] = append(s.took[part], took)
}

// report is a line for each part of the rounds in which an agent was started.
func (s *starts) report() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := ""
	for part, took := range s.took {
		if len(took) == 0 {
			continue
		}
		slices.Sort(took)
		first, end := (part*s.rounds+parts-1)/parts, ((part+1)*s.rounds+parts-1)/parts
		out += fmt.Sprintf("= starts of agents in rounds %d to %d: %d, p50 %.2f s, longest %.2f s\n", first+1, end,
			len(took), took[(len(took)-1)/2].Seconds(), took[len(took)-1].Seconds())
	}
	return out
}
