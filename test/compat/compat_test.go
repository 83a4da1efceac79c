// Package compat checks that programs written against a release still compile and work.
package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"trinas/test/need"
)

// A release is a version whose exported Go names must keep working.
type release struct {
	version, commit string
	program         string   // the directory of a program that is written against it
	grown           []string // its interfaces that have more methods today; debian/changelog names them
}

func releases() []release {
	return []release{
		{"0.2.0", "daec1dc", "release020", []string{"control.Agent", "control.Cluster", "replica.Network", "group.Host", "disk.File"}},
		{"0.3.0", "7c4ed1d", "release030", nil},
		{"0.4.0", "53e7152a", "release040", nil},
		{"0.5.0", "61f7647d", "release050", nil},
		{"0.6.0", "6617545f", "release060", nil},
		{"0.7.0", "72afb301", "release070", nil},
	}
}

// The program of each release prints the same with today's trinas as with that release.
func TestPrograms(t *testing.T) {
	for _, r := range releases() {
		t.Run(r.version, func(t *testing.T) {
			checkProgram(t, "../..", r.program)
		})
	}
}

// Each program really is written against its release. Every name that the release exports, with each
// field and method, can be used today with the types that it had then. apidiff cannot judge that for
// a type that has become an alias of one in another package, so the compiler does.
func TestReleases(t *testing.T) {
	need.LongRun(t) // builds the releases
	for _, r := range releases() {
		t.Run(r.version, func(t *testing.T) {
			tree := need.Sources(t, r.commit)
			programs := filepath.Join(tree, "test/compat") // a release has those of the earlier ones
			if err := errors.Join(os.RemoveAll(programs), os.CopyFS(programs, os.DirFS("."))); err != nil {
				t.Fatal(err)
			}
			checkProgram(t, tree, r.program)

			source, uses := useAllNames(publicPackages(t, tree), r.grown)
			if uses < 1000 {
				t.Fatalf("found only %d exported names", uses)
			}
			file := filepath.Join(t.TempDir(), "names.go")
			if err := os.WriteFile(file, source, 0o644); err != nil {
				t.Fatal(err)
			}
			runGo(t, tree, "build", file)
			runGo(t, "../..", "build", file)
			t.Logf("%d uses of released names compile", uses)
		})
	}
}

// checkProgram runs a program with the trinas in tree, and compares what it prints.
func checkProgram(t *testing.T, tree, program string) {
	t.Helper()
	want, err := os.ReadFile(filepath.Join(program, "output.txt"))
	if err != nil {
		t.Fatal(err)
	}
	if got := runGo(t, tree, "run", "./test/compat/"+program, t.TempDir()); got != string(want) {
		t.Errorf("with the trinas in %s, %s prints\n%swant\n%s", tree, program, got, want)
	}
}

// runGo runs the go command in dir, and returns its standard output. An absolute dir is a release.
func runGo(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	if filepath.IsAbs(dir) {
		cmd.Env = need.ReleaseEnv()
	}
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s in %s: %v", cmd, dir, err)
	}
	return string(out)
}
