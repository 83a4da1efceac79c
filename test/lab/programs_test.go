package lab

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"trinas/test/need"
)

// programs are the versions of trinas that the tests run. Each is built once.
var programs struct {
	dir string

	mu    sync.Mutex
	paths map[string]string // by commit; "" is the working tree
}

func TestMain(m *testing.M) {
	need.PrivateMounts()
	dir, err := os.MkdirTemp("", "trinas-programs-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "create a directory for the programs under test:", err)
		os.Exit(1)
	}
	defer os.RemoveAll(dir)
	programs.dir, programs.paths = dir, map[string]string{}
	m.Run()
}

// currentProgram returns the path of trinas, built from the working tree.
func currentProgram(t *testing.T) string {
	t.Helper()
	return programAt(t, "")
}

// programAt returns the path of trinas as it was at a commit.
func programAt(t *testing.T, commit string) string {
	t.Helper()
	need.LongRun(t) // builds trinas
	programs.mu.Lock()
	defer programs.mu.Unlock()
	if path, ok := programs.paths[commit]; ok {
		return path
	}
	path := filepath.Join(programs.dir, "trinas"+commit)
	cmd := exec.Command("go", "build", "-o", path, "./agent")
	cmd.Dir = "../.."
	if commit != "" {
		cmd.Dir, cmd.Env = need.Sources(t, commit), need.ReleaseEnv()
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v: %s", path, err, out)
	}
	programs.paths[commit] = path
	return path
}
