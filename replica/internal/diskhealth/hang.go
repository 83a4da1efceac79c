package diskhealth

import "time"

// HangCounter measures how long some work has made no progress. It counts checks instead of reading a clock,
// so that a process that was suspended does not mistake that for a hang. The zero value is ready.
type HangCounter struct {
	seen  bool
	steps uint64
	still time.Duration
}

// Check is called every CheckEvery. steps changes while the work makes progress, and busy says that there is
// work to do. It returns for how long the work has stood at that step.
func (c *HangCounter) Check(steps uint64, busy bool) time.Duration {
	if c.seen && busy && steps == c.steps {
		c.still += CheckEvery
	} else {
		*c = HangCounter{seen: true, steps: steps}
	}
	return c.still
}
