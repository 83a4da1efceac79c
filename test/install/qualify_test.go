package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: make qualify continues after a failure, and repeats only what has not passed on this commit. Method: its script
// in a repository whose Makefile notes each run, below a make that ignores errors and only prints commands.
func TestQualify(t *testing.T) {
	script, err := filepath.Abs("../qualify.sh")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	const makefile = "one two three:\n\t@echo $@$(X) >>runs\n\t@test ! -e $@.breaks\n"
	if err := os.WriteFile(filepath.Join(dir, "Makefile"), []byte(makefile), 0o600); err != nil {
		t.Fatal(err)
	}
	const commit = "git -c user.name=test -c user.email=test@example.org commit -q --allow-empty -m next"
	for _, step := range []struct {
		before, runs, says string
		passes             bool
	}{
		{"git init -q && echo '*' >.git/info/exclude && git add -f Makefile && touch two.breaks && " + commit,
			"one two three1", "FAILED after    0 minutes: make two, see ", false},
		{"rm two.breaks", "two", "passed after    0 minutes: make three X=1", true},
		{"true", "", "passed after    0 minutes: make one", true},
		{commit, "one two three1", "make two", true},
		{"echo >>Makefile", "", "this tree has changes", false},
	} {
		cmd := exec.Command("sh", "-ec", step.before+`; : >runs; MAKEFLAGS=in "$0" results one two 'three X=1'`, script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		runs, _ := os.ReadFile(filepath.Join(dir, "runs"))
		if got := strings.Join(strings.Fields(string(runs)), " "); got != step.runs || (err == nil) != step.passes || !strings.Contains(string(out), step.says) {
			t.Errorf("after %s: it ran %q, and ended with %v:\n%s", step.before, got, err, out)
		}
	}
}
