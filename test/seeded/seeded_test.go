package main

import (
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"trinas/test/need"
)

const bubble = "test/seeded/testdata/bubble"

// seededRunner returns a runner with the overlay. It skips the test under a Go that needs new edits.
func seededRunner(t *testing.T) *runner {
	need.LongRun(t) // the first one compiles the standard library
	var warnings strings.Builder
	r, err := newRunner("../..", t.TempDir(), &warnings)
	if err != nil {
		t.Fatal(err)
	}
	if r.overlay == "" {
		need.Missing(t, warnings.String())
	}
	return r
}

// execution returns what a plan reports, and its error as a text.
func execution(r *runner, p plan) string {
	var out strings.Builder
	if err := r.execute(p, &out, io.Discard); err != nil {
		out.WriteString("error: " + err.Error())
	}
	return out.String()
}

// Goal: maps, select, timers and crypto/rand repeat. A seed that fails, or whose runs differ, is reported with the command
// that repeats it.
func TestRunner_Reports(t *testing.T) {
	r := seededRunner(t)
	got := execution(r, plan{simulations: []simulation{{bubble, "TestOrder"}, {bubble, "TestRealClock"}, {bubble, "TestGone"}}, first: 12, seeds: 3, times: 5})
	for _, want := range []string{
		"unlucky", "TestOrder: 2 of 3 seeds pass", "repeat: make sim SIM=TestOrder FIRST=13 SEEDS=1\n",
		"FAIL TestRealClock, seed 14: run 2 differs from the first in line 2", "TestGone: 0 of 3 seeds pass", "error: 7 seeds have failed",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the report lacks %q:\n%s", want, got)
		}
	}
}

// Goal: a seed of the mixed simulation, and of those of restore points and the mirror, repeats its run. The trace has a digest
// of all disk operations and their virtual times.
func TestSimulations_Repeat(t *testing.T) {
	r := seededRunner(t)
	var log strings.Builder
	p := plan{first: 1, seeds: 1, times: 2}
	for _, s := range simulations() {
		if s.test == "TestMixed" || strings.HasSuffix(s.test, "_UnderFaults") {
			p.simulations = append(p.simulations, s)
		}
	}
	if err := r.execute(p, t.Output(), &log); err != nil {
		t.Fatal(err)
	}
	if digests := strings.Count(log.String(), "disk operations, digest"); digests < 3*p.seeds {
		t.Errorf("the traces have %d digests", digests)
	}
}

// Goal: the predictable crypto/rand cannot reach a released program, even one that links the package testing.
func TestOverlay_OnlyInTests(t *testing.T) {
	r := seededRunner(t)
	program := filepath.Join(r.dir, "program")
	if _, err := r.goCommand("build", "-overlay", r.overlay, "-o", program, "./test/seeded/testdata/program"); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(program).CombinedOutput(); err == nil || !strings.Contains(string(out), notATest) || strings.Contains(string(out), "secret") {
		t.Errorf("the program ends with %v, and says %s", err, out)
	}
}

// Goal: under a Go that the edits do not fit, the tests still run, and a warning says what to do.
func TestRunner_OtherGo(t *testing.T) {
	need.LongRun(t)
	r := &runner{root: "../..", dir: t.TempDir()}
	var warnings strings.Builder
	if err := r.seed(t.TempDir(), &warnings); err != nil || !strings.Contains(warnings.String(), "needs new edits in test/seeded/overlay.go") {
		t.Fatalf("%v, and the warning is %q", err, warnings.String())
	}
	if got := execution(r, plan{simulations: []simulation{{bubble, "TestOrder"}}, first: 1, seeds: 1, times: 2}); !strings.HasPrefix(got, "TestOrder: 1 of 1 seeds pass") {
		t.Errorf("the report is %s", got)
	}
}
