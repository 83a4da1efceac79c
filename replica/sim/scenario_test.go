package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
)

// Goal: what the mixed simulation has found once stays fixed. Method: each file in testdata/scenarios
// lists the steps of a run, and what its checks must say. make shrink writes such files, and
// docs/contributing.md describes them. SCENARIOS names another directory.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, cmp.Or(os.Getenv("SCENARIOS"), "testdata/scenarios"), func(t *testing.T, path string) {
		t.Parallel()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd != "run" {
				d.Fatalf(t, "unknown command %s: a scenario begins with run seed=N", d.Cmd)
			}
			s := &scenario{fromFile: true}
			d.ScanArgs(t, "seed", &s.seed)
			for line := range strings.Lines(d.Input) {
				step, err := parseStep(strings.TrimSpace(line))
				if err != nil {
					d.Fatalf(t, "%v", err)
				}
				s.given = append(s.given, step)
			}
			runMixed(t, s)
			return s.outcome()
		})
	})
}

// scenario is the steps of one run of the mixed simulation. They come from a file, or from the seed.
type scenario struct {
	seed     uint64 // also decides the network's delays, and what a disk loses in a power cut
	fromFile bool

	t      testing.TB
	start  time.Time
	record *os.File // always holds the steps so far, so that a panic does not lose them; may be nil

	mu      sync.Mutex
	given   []*step // from the file, and not yet begun
	begun   []*step // by their times, and from livenessStep on in their order
	failure string  // the first one
	late    bool    // the step livenessStep has begun
}

// livenessStep divides a scenario. The steps after it wait until all earlier ones have ended.
const livenessStep = "liveness"

// action is a kind of step.
type action struct {
	name   string
	weight int // how likely a seed chooses it
	do     func()
}

func byWeight(rng *rand.Rand, actions []action) (name string) {
	var names []string
	for _, a := range actions {
		names = append(names, slices.Repeat([]string{a.name}, a.weight)...)
	}
	return names[rng.IntN(len(names))]
}

// openRecord has the run written to the file that the variable RECORD names, if any.
func (s *scenario) openRecord(t *testing.T) {
	if name := os.Getenv("RECORD"); name != "" {
		var err error
		if s.record, err = os.Create(name); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.record.Close() })
	}
}

// begin starts the scenario's clock. Failures must be reported to the result, which records the first.
func (s *scenario) begin(t testing.TB) testing.TB {
	s.t, s.start = failureRecorder{t, s}, time.Now()
	return s.t
}

// random returns a source that depends only on the seed and the purpose.
func (s *scenario) random(purpose string) *rand.Rand {
	return rand.New(rand.NewPCG(s.seed, hashOf(purpose)))
}

// setup returns the step of that name which every run has.
func (s *scenario) setup(name string) *step {
	st := cmp.Or(s.take([]action{{name: name}}), &step{name: name})
	s.add(st, s.random(name))
	return st
}

// optionalSetup is setup, but returns nil if the scenario is a file without that step.
func (s *scenario) optionalSetup(name string) *step {
	if s.fromFile && !slices.ContainsFunc(s.given, func(st *step) bool { return st.name == name }) {
		return nil
	}
	return s.setup(name)
}

// play runs steps one after the other, until there are no more, the test fails or ctx ends. It sets
// current before each. Unless they come from a file, invent names the next step and the pause before
// it, or returns "" to end.
func (s *scenario) play(ctx context.Context, current **step, rng *rand.Rand, actions []action, invent func() (string, time.Duration)) {
	for ctx.Err() == nil && !s.t.Failed() {
		st := s.take(actions)
		if !s.fromFile {
			if name, pause := invent(); name != "" {
				st = &step{name: name, at: (time.Since(s.start) + pause).Truncate(time.Millisecond) + time.Millisecond}
			}
		}
		if st == nil {
			return
		}
		s.add(st, rng)
		if sleep(ctx, time.Until(s.start.Add(st.at))) == nil {
			*current = st
			actions[slices.IndexFunc(actions, func(a action) bool { return a.name == st.name })].do()
		}
	}
}

// take returns the file's next step that is one of the actions, or nil.
func (s *scenario) take(actions []action) *step {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, st := range s.given {
		if slices.ContainsFunc(actions, func(a action) bool { return a.name == st.name }) {
			s.given = slices.Delete(s.given, i, i+1)
			return st
		}
		if st.name == livenessStep {
			break
		}
	}
	return nil
}

func (s *scenario) add(st *step, rng *rand.Rand) {
	st.scenario, st.rng = s, rng
	s.change(func() {
		s.late = s.late || st.name == livenessStep
		at := len(s.begun)
		for !s.late && at > 0 && s.begun[at-1].at > st.at {
			at--
		}
		s.begun = slices.Insert(s.begun, at, st)
	})
}

// change calls do under the lock, and updates the record. A choice only ever lengthens that.
func (s *scenario) change(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if do(); s.record == nil {
		return
	}
	var text strings.Builder
	if s.failure != "" {
		fmt.Fprintln(&text, "# failure:", s.failure)
	}
	fmt.Fprintf(&text, "run seed=%d\n", s.seed)
	for _, st := range s.begun {
		fmt.Fprintln(&text, st)
	}
	if _, err := s.record.WriteAt([]byte(text.String()+"----\nok\n"), 0); err != nil {
		panic(err)
	}
}

// outcome is "ok" if every step has begun. Steps may be left because their name is unknown, or because
// a forced recovery has ended the run.
func (s *scenario) outcome() string {
	var lines []string
	for _, st := range s.given {
		lines = append(lines, "not run: "+st.String())
	}
	return cmp.Or(strings.Join(lines, "\n"), "ok")
}

// failureRecorder notes a test's first failure in its scenario.
type failureRecorder struct {
	testing.TB
	scenario *scenario
}

func (r failureRecorder) Error(args ...any) {
	r.Helper()
	r.Errorf("%s", strings.TrimSpace(fmt.Sprintln(args...)))
}

func (r failureRecorder) Errorf(format string, args ...any) {
	r.Helper()
	firstLine, _, _ := strings.Cut(fmt.Sprintf(format, args...), "\n")
	r.scenario.change(func() { r.scenario.failure = cmp.Or(r.scenario.failure, firstLine) })
	r.TB.Errorf(format, args...)
}

func (r failureRecorder) Fatal(args ...any) {
	r.Helper()
	r.Error(args...)
	r.FailNow()
}

func (r failureRecorder) Fatalf(format string, args ...any) {
	r.Helper()
	r.Errorf(format, args...)
	r.FailNow()
}
