package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const mutantsDir = "test/mutants"

// mutant is a patch that breaks one safety rule. test/mutants/README.md describes its file.
type mutant struct {
	name, path string
	rule       string
	tests      []test // that should catch it
	files      []string
}

var (
	ruleLine  = regexp.MustCompile(`(?m)^Rule: (.+)$`)
	testsLine = regexp.MustCompile(`(?m)^Tests: (\S+) (.+)$`)
	fileLine  = regexp.MustCompile(`(?m)^\+\+\+ b/(\S+)`)
)

// mutants reads those whose names match only, or all if that is nil.
func (r *runner) mutants(only *regexp.Regexp) (all []mutant, err error) {
	paths, err := filepath.Glob(filepath.Join(r.root, mutantsDir, "*.patch"))
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		m := mutant{name: strings.TrimSuffix(filepath.Base(path), ".patch"), path: path}
		if only != nil && !only.MatchString(m.name) {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		rule, tests := ruleLine.FindSubmatch(text), testsLine.FindSubmatch(text)
		if rule == nil || tests == nil {
			return nil, fmt.Errorf("%s lacks the line Rule or Tests: see %s/README.md", path, mutantsDir)
		}
		m.rule = string(rule[1])
		for name := range strings.FieldsSeq(string(tests[2])) {
			m.tests = append(m.tests, test{string(tests[1]), name})
		}
		for _, file := range fileLine.FindAllSubmatch(text, -1) {
			m.files = append(m.files, string(file[1]))
		}
		all = append(all, m)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no mutant matches: %s has their names", mutantsDir)
	}
	return all, nil
}

// apply returns the files as the mutant changes them. The source tree stays as it is.
func (r *runner) apply(m mutant) (overlay, error) {
	dir, err := os.MkdirTemp(r.dir, "mutant")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	for _, name := range m.files {
		text, err := os.ReadFile(filepath.Join(r.root, name))
		copied := filepath.Join(dir, name)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(copied), 0o755), os.WriteFile(copied, text, 0o644)); err != nil {
			return nil, fmt.Errorf("%s: %w: make the patch again", m.path, err)
		}
	}
	cmd := exec.CommandContext(r.ctx, "git", "apply", m.path)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GIT_CEILING_DIRECTORIES="+r.dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%s no longer fits the code: make the patch again: %w\n%s", m.path, err, out)
	}
	changes := overlay{}
	for _, name := range m.files {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		changes[filepath.Join(r.root, name)] = string(text)
	}
	return changes, nil
}

// buildMutant builds a mutant's tests with its changes.
func (r *runner) buildMutant(m mutant) error {
	changes, err := r.apply(m)
	if err != nil {
		return err
	}
	if err := r.build(changes, m.tests[0].pkg); err != nil {
		return fmt.Errorf("mutant %s: %w", m.name, err)
	}
	return nil
}

// mutantsCommand reports which test catches each mutant, and how soon.
func mutantsCommand(r *runner, s settings) error {
	all, err := r.mutants(s.only)
	if err != nil {
		return err
	}
	var survivors []string
	var catches []job
	var failures []error
	for _, m := range all {
		if err := r.buildMutant(m); r.ctx.Err() != nil {
			return r.ctx.Err()
		} else if err != nil { // the others still run, because that takes long
			failures = append(failures, err)
			fmt.Fprintf(r.out, "%-30s DOES NOT BUILD\n", m.name)
			continue
		}
		caught, took, err := r.hunt(m, s.seeds)
		if err != nil {
			return err
		}
		if caught == nil {
			survivors = append(survivors, m.name)
			fmt.Fprintf(r.out, "%-30s SURVIVES %.0f s of tests, although it breaks this rule: %s\n", m.name, took.Seconds(), m.rule)
			continue
		}
		fmt.Fprintf(r.out, "%-30s caught after %5.1f s by %s, seed %d\n", m.name, took.Seconds(), caught.name, caught.seed)
		catches = append(catches, caught.job)
	}
	if len(survivors) > 0 {
		failures = append(failures, fmt.Errorf("no test catches %s: add a fault or a check to the simulation", strings.Join(survivors, ", ")))
	}
	if err := errors.Join(append(failures, r.confirm(catches))...); err != nil {
		return err
	}
	_, err = fmt.Fprintf(r.out, "all %d mutants are caught, by runs that pass without them\n", len(all))
	return err
}

// hunt runs a mutant's tests with the seeds from 1 on, and returns the first run that fails, or nil.
// took is the sum of the runs up to that one.
func (r *runner) hunt(m mutant, seeds int) (caught *outcome, took time.Duration, err error) {
	for o := range inParallel(settings{first: 1, seeds: seeds}.jobs(m.tests), r.run) {
		switch took += o.took; {
		case o.err != nil:
			return nil, 0, o.err
		case o.skipped || !strings.Contains(string(o.trace), "=== RUN   "+o.name+"\n"):
			return nil, 0, fmt.Errorf("%s names %s, which does not run: name another test\n%s", m.path, o.name, o.trace)
		case o.failure != "":
			return &o, took, nil
		}
	}
	return nil, took, nil
}

// confirm runs jobs without any mutant. One that fails even then has caught nothing.
func (r *runner) confirm(jobs []job) error {
	if len(jobs) == 0 {
		return nil
	}
	var pkgs []string
	for _, j := range jobs {
		pkgs = append(pkgs, j.pkg)
	}
	slices.Sort(pkgs)
	if err := r.build(nil, slices.Compact(pkgs)...); err != nil {
		return err
	}
	if _, err := r.execute(slices.Values(jobs), 1, io.Discard); err != nil {
		return fmt.Errorf("tests fail without a mutant too: %w", err)
	}
	return nil
}
