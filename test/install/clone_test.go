package install

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"trinas/test/need"
)

// shell runs programs in one directory.
type shell struct {
	t   *testing.T
	dir string
	env []string // on top of the test's environment
}

// try returns the output of a program, and its error.
func (s shell) try(program string, args ...string) (string, error) {
	s.t.Helper()
	if _, err := exec.LookPath(program); err != nil && !filepath.IsAbs(program) {
		need.Missing(s.t, err)
	}
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Dir = s.dir
	for _, variable := range os.Environ() { // without the settings of a make or git that runs the test
		if !callersSetting.MatchString(variable) {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.Env = append(append(cmd.Env, "LC_ALL=C.UTF-8"), s.env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

var callersSetting = regexp.MustCompile(`^(MAKE\w*|MFLAGS|GIT_\w+|PREFIX|DESTDIR|PERLDIR|SIGN_KEY|RELEASE_URL)=`)

// run returns the output of a program that must succeed.
func (s shell) run(program string, args ...string) string {
	s.t.Helper()
	out, err := s.try(program, args...)
	if err != nil {
		s.t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return out
}

// refused runs a program that must fail, and say why.
func (s shell) refused(why, program string, args ...string) {
	s.t.Helper()
	if out, err := s.try(program, args...); err == nil || !strings.Contains(out, why) {
		s.t.Errorf("%s %s: %v, want %q:\n%s", program, strings.Join(args, " "), err, why, out)
	}
}

// sourceTree returns the top of the source tree.
func sourceTree(t *testing.T) string {
	t.Helper()
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	filesBelow(t, source) // so that go test does not reuse its result after a change
	return source
}

// clone commits the source tree, with its uncommitted changes, to a new repository, and clones
// that by its URL. It returns a shell in the clone, and the version of its builds.
func clone(t *testing.T) (_ shell, version string) {
	t.Helper()
	source := sourceTree(t)
	s := shell{t: t, dir: t.TempDir(), env: []string{"GIT_CONFIG_GLOBAL=/dev/null"}}
	origin := filepath.Join(s.dir, "origin.git")
	s.run("git", "init", "--quiet", "--bare", origin)
	tree := []string{"-C", source, "--git-dir", origin, "--work-tree", source, "-c", "user.name=test", "-c", "user.email=test@trinas.invalid"}
	s.run("git", append(tree, "add", "--all")...)
	s.run("git", append(tree, "commit", "--quiet", "--message", "test")...)
	s.run("git", "clone", "--quiet", "file://"+origin, "clone")
	s.dir = filepath.Join(s.dir, "clone")
	return s, strings.TrimSpace(s.run(filepath.Join(s.dir, "packaging/version.sh")))
}

// filesBelow lists the files below a directory, without .git and build.
func filesBelow(t *testing.T, dir string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch name := strings.TrimPrefix(path, dir); {
		case err != nil:
			return err
		case !entry.IsDir():
			files = append(files, name)
		case name == "/.git" || name == "/build" || name == "/test/e2e/out":
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func read(t *testing.T, dir, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func write(t *testing.T, dir, name, content string) {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// contains checks that each of the files below dir has its text.
func contains(t *testing.T, dir string, texts map[string]string) {
	t.Helper()
	for name, want := range texts {
		if !strings.Contains(read(t, dir, name), want) {
			t.Errorf("%s lacks %q", name, want)
		}
	}
}
