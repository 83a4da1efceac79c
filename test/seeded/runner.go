package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// runner builds test programs, and runs one seed in each process.
type runner struct {
	root    string // the directory of the module
	dir     string // for the overlay, the programs and their temporary files
	overlay string // "": the runs are not seeded
}

// newRunner prepares the overlay for the installed Go. If that has changed too much, it says so on
// warnings, and returns a runner whose runs do not repeat.
func newRunner(root, dir string, warnings io.Writer) (*runner, error) {
	r := &runner{root: root, dir: dir}
	goRoot, err := r.goCommand("env", "GOROOT")
	if err != nil {
		return nil, err
	}
	return r, r.seed(filepath.Join(strings.TrimSpace(goRoot), "src"), warnings)
}

// seed makes the runner use an overlay for the library in src, if the edits fit it and compile.
func (r *runner) seed(src string, warnings io.Writer) (err error) {
	if r.overlay, err = writeOverlay(src, r.dir); err == nil {
		if _, err = r.goCommand("build", "-overlay", r.overlay, "runtime", "crypto/rand", "testing"); err != nil {
			err = fmt.Errorf("%w: %w", errOtherGo, err)
		}
	}
	if !errors.Is(err, errOtherGo) {
		return err
	}
	r.overlay = ""
	_, err = fmt.Fprintf(warnings, "warning: %v\nThe tests run unseeded, so a seed does not repeat its run.\n", err)
	return err
}

func (r *runner) goCommand(args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Env = r.root, append(os.Environ(), "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

func (r *runner) program(pkg string) string { return filepath.Join(r.dir, filepath.Base(pkg)+".test") }

// build builds the tests of a package.
func (r *runner) build(pkg string) error {
	_, err := r.goCommand("test", "-c", "-vet=off", "-overlay="+r.overlay, "-o", r.program(pkg), "./"+pkg)
	return err
}

// result is the outcome of one process.
type result struct {
	passed bool
	trace  []byte // its output, without what depends on the machine
}

// realDuration matches the time that the testing package prints for a test.
var realDuration = regexp.MustCompile(`(?m)^(\s*--- \w+: \S+) \(\d+\.\d+s\)$`)

// run runs one seed of a simulation.
func (r *runner) run(s simulation, seed int) (result, error) {
	// Processes that draw the same random names must not compete for them.
	tmp, err := os.MkdirTemp(r.dir, "tmp")
	if err != nil {
		return result{}, err
	}
	defer os.RemoveAll(tmp)
	cmd := exec.Command(r.program(s.pkg), "-test.v", "-test.timeout=20m", "-test.run=^"+s.test+"$")
	cmd.Dir = filepath.Join(r.root, s.pkg)
	cmd.Env = append(os.Environ(), "SEEDS=1", fmt.Sprint("FIRST=", seed), "TMPDIR="+tmp)
	if r.overlay != "" {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=off")
	}
	out, err := cmd.CombinedOutput()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		return result{}, fmt.Errorf("run %s: %w", s.test, err)
	}
	out = realDuration.ReplaceAll(bytes.ReplaceAll(out, []byte(tmp), []byte("TMPDIR")), []byte("$1"))
	return result{passed: err == nil && bytes.Contains(out, []byte("--- PASS: "+s.test+"\n")), trace: out}, nil
}

// check runs a seed the given number of times. It returns the first run's trace, and the reason why
// the seed has failed, or "".
func (r *runner) check(s simulation, seed, times int) (trace []byte, failure string, err error) {
	first, err := r.run(s, seed)
	if err != nil || !first.passed {
		return first.trace, "it fails", err
	}
	for run := 2; run <= times; run++ {
		next, err := r.run(s, seed)
		if err != nil || !next.passed {
			return next.trace, fmt.Sprintf("run %d fails", run), err
		}
		if r.overlay != "" && !bytes.Equal(first.trace, next.trace) {
			return first.trace, fmt.Sprintf("run %d differs from the first %s", run, firstDifference(first.trace, next.trace)), nil
		}
	}
	return first.trace, "", nil
}

func firstDifference(a, b []byte) string {
	first, other := strings.Split(string(a), "\n"), strings.Split(string(b), "\n")
	for i := range min(len(first), len(other)) {
		if first[i] != other[i] {
			return fmt.Sprintf("in line %d:\n\t%s\n\t%s", i+1, first[i], other[i])
		}
	}
	return "in its length"
}
