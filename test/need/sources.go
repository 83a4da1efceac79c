package need

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// ReleaseEnv returns the environment for the go command in the Sources of a release. Compiling without
// inlining takes half the time. test/apidiff.sh has the same flags, so each release is compiled once.
func ReleaseEnv() []string {
	return append(os.Environ(), "CGO_ENABLED=0",
		"GOFLAGS=-trimpath -gcflags=all=-dwarf=false '-gcflags=trinas/...=-dwarf=false -l' -ldflags=-w")
}

// Sources returns a temporary directory with the sources of a commit.
func Sources(t testing.TB, commit string) string {
	t.Helper()
	archive, tree := filepath.Join(t.TempDir(), "sources.tar"), t.TempDir()
	out, err := exec.Command("git", "rev-parse", "--show-cdup").CombinedOutput()
	if err == nil {
		out, err = exec.Command("git", "-C", strings.TrimSpace(string(out)), "archive", "-o", archive, commit).CombinedOutput()
	}
	if err != nil {
		Missing(t, fmt.Errorf("get commit %s, which needs the full git history: %w: %s", commit, err, out))
	}
	if out, err = exec.Command("tar", "-C", tree, "-xf", archive).CombinedOutput(); err != nil {
		t.Fatalf("unpack %s: %v: %s", commit, err, out)
	}
	return tree
}
