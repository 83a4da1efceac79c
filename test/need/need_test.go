package need

import (
	"os"
	"path/filepath"
	"testing"
)

// Goal: each test that the machine cannot run is one line of the log. One that another target runs is none.
func TestSkips(t *testing.T) {
	log := filepath.Join(t.TempDir(), "skipped")
	t.Setenv(logVariable, log)
	for name, skip := range map[string]func(*testing.T){
		"kernel": func(t *testing.T) { Unavailable(t, "no %s:\n  refused", "FUSE") },
		"target": func(t *testing.T) { Target(t, "years", "NEVER_SET") },
	} {
		t.Run(name, func(t *testing.T) {
			skip(t)
			t.Error("the test continues")
		})
	}
	if got, err := os.ReadFile(log); string(got) != "TestSkips/kernel: no FUSE: refused\n" {
		t.Errorf("the log has %q (%v)", got, err)
	}
}
