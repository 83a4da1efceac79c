package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The mixed simulation writes its steps to the file that RECORD names, and TestScenarios replays the
// files in the directory that SCENARIOS names (replica/sim/scenario_test.go).
const (
	mixedTest    = "TestMixed"
	scenarioTest = "TestScenarios"
)

// scenario is a recorded run.
type scenario struct {
	header  string   // the line that begins with "run"
	steps   []string // one line each
	failure string   // "" if the run has passed
	trace   []byte
}

func (s scenario) String() string {
	return s.header + "\n" + strings.Join(s.steps, "\n") + "\n----\nok\n"
}

var (
	crashLine = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
	details   = regexp.MustCompile(`"(\\.|[^"\\])*"|\S*\d\S*`)
)

// kind returns the beginning of the failure without its numbers and names. Two runs that agree in it
// are taken to have found the same bug.
func (s scenario) kind() string {
	words := strings.Fields(details.ReplaceAllString(s.failure, ""))
	return strings.Join(words[:min(4, len(words))], " ")
}

// shrinkCommand writes a short scenario that fails as a seed of the mixed simulation does.
func shrinkCommand(r *runner, s settings) error {
	seed, err := r.prepareShrink(s)
	if err != nil {
		return err
	}
	whole, err := r.record(job{test: test{simPackage, mixedTest}, seed: seed})
	if err != nil {
		return err
	}
	if whole.failure == "" {
		return fmt.Errorf("seed %d of %s passes, so there is nothing to shrink: check out the commit at which it failed", seed, mixedTest)
	}
	fmt.Fprintf(r.out, "%d steps: %s\n", len(whole.steps), whole.failure)
	short, err := shrink(whole, r.replay, func(s scenario) { fmt.Fprintf(r.out, "%d steps\n", len(s.steps)) })
	if err != nil {
		return err
	}
	text := fmt.Sprintf("# Shrunk from %d steps of seed %d. It failed with:\n# %.200s\n%s", len(whole.steps), seed, short.failure, short)
	if err := os.WriteFile(s.output, []byte(text), 0o644); err != nil {
		return err
	}
	_, err = fmt.Fprintf(r.out, "\n%s\nThis is %s. To keep it as a test, move it to %s/testdata/scenarios.\n", text, s.output, simPackage)
	return err
}

// prepareShrink builds the mixed simulation, with the chosen mutant if there is one, and returns the
// seed to shrink. For a mutant, that is by default the first seed that catches it.
func (r *runner) prepareShrink(s settings) (seed int, err error) {
	if s.only == nil {
		if s.first == 0 {
			return 0, errors.New("no seed to shrink: name a failing seed of TestMixed, as in make shrink FIRST=17")
		}
		return s.first, r.build(nil, simPackage)
	}
	all, err := r.mutants(s.only)
	if err != nil {
		return 0, err
	}
	m := all[0]
	m.tests = []test{{simPackage, mixedTest}}
	if err := r.buildMutant(m); err != nil || s.first != 0 {
		return s.first, err
	}
	caught, _, err := r.hunt(m, s.seeds)
	if err != nil {
		return 0, err
	}
	if caught == nil {
		return 0, fmt.Errorf("%d seeds of %s pass with the mutant %s: choose another mutant, or more SEEDS", s.seeds, mixedTest, m.name)
	}
	return caught.seed, nil
}

// shrink leaves out steps for as long as the scenario fails in the same way: first half of them at a
// time, and in the end single ones. It tells progress of each shorter scenario.
func shrink(best scenario, replay func(scenario) (scenario, error), progress func(scenario)) (scenario, error) {
	type attempt struct {
		scenario
		at  int
		err error
	}
	kind := best.kind()
	for size := max(len(best.steps)/2, 1); ; size = max(size/2, 1) {
		before := len(best.steps)
		// The last steps go first, because the runs become shorter that way.
		for end := len(best.steps); end > 0; {
			from, ends := best, []int{}
			for ; end > 0; end -= size {
				ends = append(ends, end)
			}
			for a := range inParallel(slices.Values(ends), func(end int) attempt {
				at := max(end-size, 0)
				got, err := replay(scenario{header: from.header, steps: slices.Concat(from.steps[:at], from.steps[end:])})
				return attempt{got, at, err}
			}) {
				if a.err != nil {
					return best, a.err
				}
				if a.failure != "" && a.kind() == kind && len(a.steps) < len(best.steps) {
					best, end = a.scenario, min(a.at, len(a.steps))
					progress(best)
					break
				}
			}
		}
		if size == 1 && len(best.steps) == before {
			return best, nil
		}
	}
}

// replay runs a scenario, and returns what the run has recorded: the steps that it began, with the
// choices that it needed.
func (r *runner) replay(s scenario) (scenario, error) {
	dir, err := os.MkdirTemp(r.dir, "scenarios")
	if err != nil {
		return scenario{}, err
	}
	defer os.RemoveAll(dir)
	if err := os.WriteFile(filepath.Join(dir, "candidate"), []byte(s.String()), 0o644); err != nil {
		return scenario{}, err
	}
	return r.record(job{test{simPackage, scenarioTest + "/candidate"}, 1, []string{"SCENARIOS=" + dir}})
}

// record runs a job, and returns its scenario.
func (r *runner) record(j job) (s scenario, err error) {
	file, err := os.CreateTemp(r.dir, "record")
	if err != nil {
		return s, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	j.env = append(j.env, "RECORD="+file.Name())
	o := r.run(j)
	text, err := os.ReadFile(file.Name())
	if err := errors.Join(o.err, err); err != nil {
		return s, err
	}
	s.trace = o.trace
	lines, _, _ := strings.Cut(string(text), "\n----\n")
	for line := range strings.SplitSeq(lines, "\n") {
		if failure, ok := strings.CutPrefix(line, "# failure: "); ok {
			s.failure = failure
		} else if s.header == "" {
			s.header = line
		} else {
			s.steps = append(s.steps, line)
		}
	}
	if s.failure == "" {
		s.failure = string(crashLine.Find(o.trace))
	}
	if s.failure == "" {
		s.failure = o.failure
	}
	return s, nil
}
