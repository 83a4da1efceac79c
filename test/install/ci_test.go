package install

import (
	"strings"
	"testing"
)

// Goal: .ci/run runs every stage despite failures, and ends with a list of them. A skipped test is a
// failure. Method: the real script, with a Makefile whose targets only print.
func TestCI_ListsFailures(t *testing.T) {
	s := shell{t: t, dir: t.TempDir()}
	s.run("cp", "-R", sourceTree(t)+"/.ci", ".")
	write(t, s.dir, "Makefile", `
test check: ; @echo "--- FAIL: TestIn_$@"; false
test-long: ; @echo "TestSkipped: needs root" >>$(SKIP_LOG)
.DEFAULT: ; @echo "$@ has run"
`)
	run := s.dir + "/.ci/run"
	out, err := s.try(run)
	_, summary, _ := strings.Cut(out, "=== summary")
	summary = strings.Join(strings.Fields(summary), " ")
	for _, want := range []string{"TestIn_test", "TestIn_check", "TestSkipped", "test-agents passed", "deb passed", ".ci/run test test-long check"} {
		if err == nil || !strings.Contains(summary, want) {
			t.Errorf("%v, want a failure with %q in the summary:\n%s", err, want, out)
		}
	}
	if out := s.run(run, "deb"); strings.Count(out, "has run") != 1 {
		t.Errorf("one stage does not run alone:\n%s", out)
	}
	s.refused("is no stage", run, "clean")
}
