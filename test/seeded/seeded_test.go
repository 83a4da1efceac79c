package main

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"trinas/test/need"
)

const bubble = "test/seeded/testdata/bubble"

// seededRunner returns a runner with the overlay, and what it reports. It skips the test under a Go
// that needs new edits.
func seededRunner(t *testing.T, pkgs ...string) (*runner, *strings.Builder) {
	need.LongRun(t) // the first one compiles the standard library
	var report strings.Builder
	r, err := newRunner(t.Context(), "../..", t.TempDir(), &report)
	if err != nil {
		t.Fatal(err)
	}
	if r.library == nil {
		need.Unavailable(t, "%s", &report)
	}
	if len(pkgs) > 0 {
		if err := r.build(nil, pkgs...); err != nil {
			t.Fatal(err)
		}
	}
	return r, &report
}

// Goal: maps, select, timers and crypto/rand repeat. A run that fails, or differs from the one
// before, is reported with the command that repeats it.
func TestRunner_Reports(t *testing.T) {
	r, report := seededRunner(t, bubble)
	jobs := settings{first: 12, seeds: 3}.jobs([]test{{bubble, "TestOrder"}, {bubble, "TestRealClock"}, {bubble, "TestGone"}})
	totals, err := r.execute(jobs, 5, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "7 runs have failed") || totals["TestOrder"].passed != 2 {
		t.Errorf("the totals are %+v, and the error is: %v", totals, err)
	}
	for _, want := range []string{
		"unlucky", "repeat: make sim SIM=TestOrder FIRST=13 SEEDS=1\n",
		"FAIL TestRealClock, seed 14: run 2 differs from the first in line 2", "FAIL TestGone, seed 12",
	} {
		if !strings.Contains(report.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, report)
		}
	}
	if one, other := r.run(job{test: test{bubble, "TestOrder"}, seed: 1}), r.run(job{test: test{bubble, "TestOrder"}, seed: 2}); string(one.trace) == string(other.trace) {
		t.Error("two seeds give the same schedule")
	}
}

// Goal: a run does not depend on where its objects are in memory.
func TestOverlay_Addresses(t *testing.T) {
	r, _ := seededRunner(t, bubble)
	addresses := test{bubble, "TestAddresses"}
	plain, moved := r.run(job{addresses, 1, nil}), r.run(job{addresses, 1, []string{"MOVE=123"}})
	if plain.err != nil || plain.failure != "" || string(plain.trace) != string(moved.trace) {
		t.Errorf("%v %s; the traces differ %s", plain.err, plain.failure, firstDifference(plain.trace, moved.trace))
	}
}

// traceDigest matches the digest of a cluster's disk operations and their virtual times.
var traceDigest = regexp.MustCompile(`\d+ disk operations, digest \w+`)

// Goal: a seed of the mixed simulation, and of those of restore points and the mirror, repeats its run.
func TestSimulations_Repeat(t *testing.T) {
	r, report := seededRunner(t, packages()...)
	r.short = true
	var log strings.Builder
	tests := []test{{"agent/internal/mirror", "TestMirror_UnderFaults"}, {"agent/internal/protect", "TestPoints_UnderFaults"}, {simPackage, mixedTest}}
	if _, err := r.execute(settings{first: 1, seeds: 1}.jobs(tests), 2, &log); err != nil {
		t.Fatal(err, report)
	}
	if digests := traceDigest.FindAllString(log.String(), -1); len(digests) < len(tests) {
		t.Errorf("the traces have too few digests: %q", digests)
	}
}

// Goal: SIM_LOG shows the run that has failed without it.
func TestSimulations_SameWithLog(t *testing.T) {
	r, _ := seededRunner(t, simPackage)
	quiet := job{test: test{simPackage, mixedTest}, seed: 1, env: []string{"SIM_LOG="}}
	logged := quiet
	logged.env = []string{"SIM_LOG=1"}
	want, trace := traceDigest.Find(r.run(quiet).trace), r.run(logged).trace
	if got := traceDigest.Find(trace); want == nil || string(got) != string(want) {
		t.Errorf("the run has %s without SIM_LOG, and %s with it", want, got)
	}
	if !strings.Contains(string(trace), "level=DEBUG") {
		t.Error("the trace has no debug lines")
	}
}

// Goal: the scenario that a seed has recorded gives the seed's run, so shrinking begins with its failure.
func TestScenario_RepeatsItsSeed(t *testing.T) {
	r, _ := seededRunner(t, simPackage)
	recorded, err := r.record(job{test: test{simPackage, mixedTest}, seed: 2})
	if err != nil {
		t.Fatal(err)
	}
	replayed, err := r.replay(recorded)
	if err != nil {
		t.Fatal(err)
	}
	want := traceDigest.Find(recorded.trace)
	if got := traceDigest.Find(replayed.trace); want == nil || string(got) != string(want) || replayed.String() != recorded.String() {
		t.Errorf("the seed gives %s:\n%s\nIts scenario gives %s:\n%s", want, recorded, got, replayed)
	}
}

// Goal: the predictable crypto/rand cannot reach a released program, even one that links the package testing.
func TestOverlay_OnlyInTests(t *testing.T) {
	r, _ := seededRunner(t)
	program := filepath.Join(r.dir, "program")
	if _, err := r.goCommand(r.library, "build", "-o", program, "./test/seeded/testdata/program"); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(program).CombinedOutput(); err == nil || !strings.Contains(string(out), notATest) || strings.Contains(string(out), "secret") {
		t.Errorf("the program ends with %v, and says %s", err, out)
	}
}

// Goal: under a Go that the edits do not fit, the tests still run, and a warning says what to do.
func TestRunner_OtherGo(t *testing.T) {
	r, report := seededRunner(t)
	if err := r.seed(t.TempDir()); err != nil || !strings.Contains(report.String(), "needs new edits in test/seeded/overlay.go") {
		t.Fatalf("%v, and the warning is %q", err, report)
	}
	if err := r.build(nil, bubble); err != nil {
		t.Fatal(err)
	}
	if o := r.repeat(job{test: test{bubble, "TestOrder"}, seed: 1}, 2); o.err != nil || o.failure != "" || o.skipped {
		t.Errorf("the unseeded run ends with %q, %v:\n%s", o.failure, o.err, o.trace)
	}
}

// Goal: the Makefile leaves exactly these packages to this program.
func TestPackages_MatchMakefile(t *testing.T) {
	text, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	if want := "\nVIRTUAL_TIME = " + strings.Join(packages(), " ") + "\n"; !strings.Contains(string(text), want) {
		t.Errorf("the Makefile lacks the line %q", want)
	}
}

// Goal: a change of the code that a mutant patches is noticed at once, and not by the next make mutants.
func TestMutants_Apply(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		need.Missing(t, err)
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	r := &runner{ctx: t.Context(), root: root, dir: t.TempDir()}
	all, err := r.mutants(nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		changes, err := r.apply(m)
		if err != nil || len(changes) == 0 {
			t.Errorf("mutant %s changes %d files: %v", m.name, len(changes), err)
		}
		for path, text := range changes {
			if before, err := os.ReadFile(path); err != nil || string(before) == text {
				t.Errorf("mutant %s leaves %s as it is: %v", m.name, path, err)
			}
		}
	}
}

// Goal: shrinking ends with the steps that the failure needs, and does not drift to another failure.
// Method: the bug needs three of 40 steps. Without a fourth, a run with two of those fails in another way.
func TestShrink(t *testing.T) {
	replay := func(s scenario) (scenario, error) {
		has := func(steps ...string) bool {
			return !slices.ContainsFunc(steps, func(step string) bool { return !slices.Contains(s.steps, step) })
		}
		switch {
		case has("write", "snapshot", "outage"):
			s.failure = strings.Repeat("7", len(s.steps)) + " wrong bytes in the image"
		case has("write") && !has("resize"):
			s.failure = "the volume is unavailable"
		}
		return s, nil
	}
	steps := slices.Repeat([]string{"read"}, 40)
	steps[3], steps[17], steps[18], steps[39] = "write", "snapshot", "resize", "outage"
	whole, _ := replay(scenario{steps: steps})
	got, err := shrink(whole, replay, func(scenario) {})
	if want := []string{"write", "snapshot", "outage"}; err != nil || !slices.Equal(got.steps, want) {
		t.Errorf("got %q, %v, want %q", got.steps, err, want)
	}
}
