package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// runner builds test programs, and runs one test with one seed in each process.
type runner struct {
	ctx     context.Context
	root    string // the directory of the module
	dir     string // for the overlay, the programs and their temporary files
	out     io.Writer
	library overlay // nil: the runs are not seeded
	short   bool
	limit   time.Duration // of one run
}

// newRunner prepares the overlay for the installed Go. If that has changed too much, it says so on
// out, and returns a runner whose runs do not repeat.
func newRunner(ctx context.Context, root, dir string, out io.Writer) (*runner, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return nil, err
	}
	r := &runner{ctx: ctx, root: root, dir: dir, out: out, limit: 10 * time.Minute}
	cmd := exec.CommandContext(ctx, "go", "env", "GOROOT")
	cmd.Dir, cmd.Stderr = root, os.Stderr
	installed, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmd, err)
	}
	if err := os.Symlink(strings.TrimSpace(string(installed)), r.goRoot()); err != nil {
		return nil, err
	}
	return r, r.seed(filepath.Join(r.goRoot(), "src"))
}

// goRoot is a link to the toolchain. A downloaded one is in the module cache, and the go command
// refuses an overlay for a path there.
func (r *runner) goRoot() string { return filepath.Join(r.dir, "goroot") }

// seed makes the runner use an overlay for the library in src, if the edits fit it and compile.
func (r *runner) seed(src string) (err error) {
	if r.library, err = seededLibrary(src); err == nil {
		if _, err = r.goCommand(r.library, "build", "runtime", "context", "crypto/rand", "testing"); err != nil && r.ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", errOtherGo, err)
		}
	}
	if !errors.Is(err, errOtherGo) {
		return err
	}
	r.library = nil
	_, err = fmt.Fprintf(r.out, "warning: %v\nThe tests run unseeded, so a seed does not repeat its run.\n", err)
	return err
}

func (r *runner) goCommand(o overlay, verb string, args ...string) (string, error) {
	if len(o) > 0 {
		index, err := o.write(r.dir)
		if err != nil {
			return "", err
		}
		args = append([]string{"-overlay", index}, args...)
	}
	cmd := exec.CommandContext(r.ctx, filepath.Join(r.goRoot(), "bin/go"), append([]string{verb, "-trimpath"}, args...)...)
	cmd.Dir, cmd.Env = r.root, append(os.Environ(), "CGO_ENABLED=0", "GOTOOLCHAIN=local", "GOROOT="+r.goRoot())
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return string(out), nil
}

func (r *runner) program(pkg string) string { return filepath.Join(r.dir, filepath.Base(pkg)+".test") }

// build builds the tests of packages, with changes to the module's files.
func (r *runner) build(changes overlay, pkgs ...string) error {
	all := overlay{}
	maps.Copy(all, r.library)
	maps.Copy(all, changes)
	args := []string{"-c", "-vet=off", "-ldflags=-w", "-o", r.dir + "/"}
	for _, pkg := range pkgs {
		args = append(args, "./"+pkg)
	}
	_, err := r.goCommand(all, "test", args...)
	return err
}

// job is one run of a test.
type job struct {
	test
	seed int
	env  []string // further variables
}

// outcome is the result of a job.
type outcome struct {
	job
	failure string // "" if it has passed
	skipped bool
	trace   []byte        // the output, without what depends on the machine
	took    time.Duration // CPU time
	err     error         // the job could not be run
}

// realDuration matches the time that the testing package prints for a test.
var realDuration = regexp.MustCompile(`(?m)^(\s*--- \w+: \S+) \(\d+\.\d+s\)$`)

func (r *runner) run(j job) outcome {
	// Processes that draw the same random names must not compete for them.
	tmp, err := os.MkdirTemp(r.dir, "tmp")
	if err != nil {
		return outcome{err: err}
	}
	defer os.RemoveAll(tmp)
	// The limit of the testing package would not work, because the changed runtime preempts nothing.
	ctx, cancel := context.WithTimeout(r.ctx, r.limit)
	defer cancel()
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(j.name), "/", "$/^") + "$"
	cmd := exec.CommandContext(ctx, r.program(j.pkg), "-test.v", fmt.Sprint("-test.short=", r.short), "-test.run="+pattern)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) }
	cmd.WaitDelay = 10 * time.Second
	cmd.Dir = filepath.Join(r.root, j.pkg)
	cmd.Env = append(append(os.Environ(), "TMPDIR="+tmp, "SEEDS=", "SCHEDULE=", fmt.Sprint("FIRST=", j.seed)), j.env...)
	if j.isSimulation() {
		cmd.Env = append(cmd.Env, "SEEDS=1")
	} else if j.seed != 1 {
		cmd.Env = append(cmd.Env, fmt.Sprint("SCHEDULE=", j.seed))
	}
	if r.library != nil {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=off")
	}
	out, err := cmd.CombinedOutput()
	o := outcome{job: j}
	if s := cmd.ProcessState; s != nil {
		o.took = s.UserTime() + s.SystemTime()
	}
	o.trace = realDuration.ReplaceAll(bytes.ReplaceAll(out, []byte(tmp), []byte("TMPDIR")), []byte("$1"))
	o.skipped = bytes.Contains(o.trace, []byte("--- SKIP: "+j.name+"\n"))
	switch {
	case r.ctx.Err() != nil:
		o.err = context.Cause(r.ctx)
	case err != nil && ctx.Err() != nil:
		o.failure = fmt.Sprint("it has not ended after ", r.limit)
	case err != nil && !errors.As(err, new(*exec.ExitError)):
		o.err = fmt.Errorf("run %s: %w", j.name, err)
	case err != nil || !o.skipped && !bytes.Contains(o.trace, []byte("--- PASS: "+j.name+"\n")):
		o.failure = "it fails"
	}
	return o
}

// repeat runs a job the given number of times, and fails it if the traces differ.
func (r *runner) repeat(j job, times int) outcome {
	first := r.run(j)
	for run := 2; run <= times && first.err == nil && first.failure == ""; run++ {
		switch next := r.run(j); {
		case next.err != nil || next.failure != "":
			next.failure = fmt.Sprintf("in run %d, %s", run, next.failure)
			return next
		case r.library != nil && !bytes.Equal(first.trace, next.trace):
			first.failure = fmt.Sprintf("run %d differs from the first %s", run, firstDifference(first.trace, next.trace))
		}
	}
	return first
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
