package alert

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"trinas/replica"
)

// maxChanges bounds the changes that are recorded at once. The others follow at the next tick.
const maxChanges = 20

// Change is the beginning or the end of a problem.
type Change struct {
	replica.Problem
	Ended bool `json:"ended,omitempty"`
}

// changeTracker finds the problems that have begun or ended, and have stayed so for the delay.
type changeTracker struct {
	delay    time.Duration
	problems map[string]*trackedProblem // by subject
}

type trackedProblem struct {
	replica.Problem
	begun   bool          // its beginning was reported
	differs time.Duration // for how long its presence has differed from begun
}

// add notes that these problems were present for the given time, and returns the changes.
func (t *changeTracker) add(problems []replica.Problem, span time.Duration) (changes []Change) {
	present := map[string]bool{}
	for _, p := range problems {
		subject := p.Subject()
		present[subject], t.problems[subject] = true, cmp.Or(t.problems[subject], &trackedProblem{})
		t.problems[subject].Problem = p
	}
	for _, subject := range slices.Sorted(maps.Keys(t.problems)) {
		p := t.problems[subject]
		if p.differs += span; p.begun == present[subject] {
			p.differs = 0
		} else if p.differs >= t.delay && len(changes) < maxChanges {
			changes = append(changes, Change{p.Problem, p.begun})
			p.begun, p.differs = !p.begun, 0
		}
		if !p.begun && !present[subject] {
			delete(t.problems, subject)
		}
	}
	return changes
}

// isRecorder reports whether this node records the changes. That is the data node whose agent has run for the
// longest time, because it has seen the beginning of the most problems. m.mu must be held.
func (m *Monitor) isRecorder() bool {
	return !m.isWitness() && !slices.ContainsFunc(m.views()[1:], func(other view) bool {
		return other.Started != 0 && cmp.Or(cmp.Compare(other.Started, m.own.Started), cmp.Compare(other.ID, m.own.ID)) < 0
	})
}

// recordChanges passes the changes to the channel until ctx ends. They are not repeated after a failure.
func (m *Monitor) recordChanges(ctx context.Context) {
	for {
		select {
		case changes := <-m.changes:
			if err := m.Channel.Record(ctx, changes); err != nil {
				m.Log.Debug("cannot write to Proxmox's cluster log", "err", err)
			}
		case <-ctx.Done():
			return
		}
	}
}
