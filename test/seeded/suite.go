package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// test is a Go test. Each file of TestScenarios counts as one.
type test struct{ pkg, name string }

const simPackage = "replica/sim"

// packages returns those whose tests run whole clusters in virtual time. The Makefile lists them too.
func packages() []string {
	return []string{simPackage, "agent/internal/imageusers", "agent/internal/protect", "agent/internal/mirror"}
}

// simulations returns the tests that take their seeds from the package seeds. In any other test the
// seed decides only the schedule: the order of goroutines, and the timeouts of Raft.
func simulations() []string {
	return []string{
		"TestMixed", "TestSim", "TestSim_Witness", "TestSim_Guests", "TestSim_Snapshots", "TestSim_NearReads", "TestSim_Fence",
		"TestSurvive_Seeds", "TestSnapshotAcross_UnderFaults", "TestPoints_UnderFaults", "TestMirror_UnderFaults",
		"TestSpreadPoints_UnderFaults", "TestSpreadCopies_UnderFaults", "TestSim_Starts", "TestSim_WrongBlock", "TestSim_Space",
		"TestSim_GuestLives",
	}
}

func (t test) isSimulation() bool { return slices.Contains(simulations(), t.name) }

// list builds packages, and returns their tests.
func (r *runner) list(pkgs ...string) (tests []test, err error) {
	if err := r.build(nil, pkgs...); err != nil {
		return nil, err
	}
	for _, pkg := range pkgs {
		out, err := exec.CommandContext(r.ctx, r.program(pkg), "-test.list=^(Test|Fuzz)").Output()
		if err != nil {
			return nil, fmt.Errorf("list the tests of %s: %w", pkg, err)
		}
		for name := range strings.FieldsSeq(string(out)) {
			if name != scenarioTest {
				tests = append(tests, test{pkg, name})
				continue
			}
			// A scenario repeats the run that it comes from only if it is the first in its process.
			files, err := os.ReadDir(filepath.Join(r.root, pkg, "testdata/scenarios"))
			if err != nil {
				return nil, err
			}
			for _, file := range files {
				tests = append(tests, test{pkg, name + "/" + file.Name()})
			}
		}
	}
	return tests, nil
}

// testCommand runs each simulation with the seeds from 1 on, and each other test once.
func testCommand(r *runner, s settings) error {
	tests, err := r.list(packages()...)
	if err != nil {
		return err
	}
	var jobs []job
	for seed := s.seeds; seed >= 1; seed-- {
		for _, t := range tests {
			if t.isSimulation() || seed == 1 {
				jobs = append(jobs, job{test: t, seed: seed})
			}
		}
	}
	totals, err := r.execute(slices.Values(jobs), s.times, io.Discard)
	slowest := slices.SortedFunc(maps.Keys(totals), func(a, b string) int { return cmp.Compare(totals[b].took, totals[a].took) })
	var names []string
	for _, name := range slowest[:min(10, len(slowest))] {
		names = append(names, fmt.Sprintf("%s %.1fs", name, totals[name].took.Seconds()))
	}
	fmt.Fprintf(r.out, "%d tests have run in virtual time. Most CPU time: %s\n", len(totals), strings.Join(names, ", "))
	return err
}

// simCommand runs the simulations, or the chosen tests, with one seed after the other.
func simCommand(r *runner, s settings) error {
	tests, err := r.list(packages()...)
	if err != nil {
		return err
	}
	tests = slices.DeleteFunc(tests, func(t test) bool {
		return s.only == nil && !t.isSimulation() || s.only != nil && !s.only.MatchString(t.name)
	})
	if len(tests) == 0 || s.seeds < 1 {
		return fmt.Errorf("nothing to run: give at least one seed, and a test of %s", strings.Join(packages(), ", "))
	}
	// A run takes longer than a millisecond, so no later call repeats these seeds.
	s.first = cmp.Or(s.first, int(time.Now().UnixMilli()))
	fmt.Fprintln(r.out, "the first seed is", s.first)
	log, err := os.Create(s.output)
	if err != nil {
		return err
	}
	totals, err := r.execute(s.jobs(tests), s.times, log)
	for _, t := range tests {
		if sum := totals[t.name]; sum.runs > 0 {
			fmt.Fprintf(r.out, "%s: %d of %d seeds pass, in %.1f s each\n", t.name, sum.passed, sum.runs, sum.took.Seconds()/float64(sum.runs))
		}
	}
	return errors.Join(err, log.Close())
}

// jobs yields all tests for the first seed, then for the next one, and so on.
func (s settings) jobs(tests []test) iter.Seq[job] {
	return func(yield func(job) bool) {
		end := time.Now().Add(time.Duration(s.minutes) * time.Minute)
		for n := 0; s.minutes == 0 && n < s.seeds || time.Now().Before(end); n++ {
			for _, t := range tests {
				if !yield(job{test: t, seed: s.first + n}) {
					return
				}
			}
		}
	}
}

// total sums up the runs of one test.
type total struct {
	runs, passed int
	took         time.Duration
}

// execute runs jobs, and reports those that fail. It writes all traces to log, in the same order each
// time. It returns the totals of the tests that were not skipped, by their names.
func (r *runner) execute(jobs iter.Seq[job], times int, log io.Writer) (map[string]total, error) {
	totals := map[string]total{}
	var repeats []string
	for o := range inParallel(jobs, func(j job) outcome { return r.repeat(j, times) }) {
		if _, err := log.Write(o.trace); err != nil || o.err != nil {
			return totals, errors.Join(err, o.err)
		}
		if o.skipped && o.failure == "" {
			continue
		}
		sum := totals[o.name]
		sum.runs, sum.took = sum.runs+1, sum.took+o.took
		if o.failure == "" {
			sum.passed++
		} else {
			repeats = append(repeats, r.repeatCommand(o.job))
			fmt.Fprintf(r.out, "%sFAIL %s, seed %d: %s\nrepeat: %s\n", o.trace, o.name, o.seed, o.failure, r.repeatCommand(o.job))
			if o.name == mixedTest {
				fmt.Fprintf(r.out, "shrink: make shrink FIRST=%d\n", o.seed)
			}
		}
		totals[o.name] = sum
	}
	if len(repeats) > 0 {
		return totals, fmt.Errorf("%d runs have failed. To repeat them:\n%s", len(repeats), strings.Join(repeats, "\n"))
	}
	return totals, nil
}

func (r *runner) repeatCommand(j job) string {
	command := fmt.Sprintf("make sim SIM=%s FIRST=%d SEEDS=1", j.name, j.seed)
	if r.short {
		command += " SHORT=1"
	}
	return command
}
