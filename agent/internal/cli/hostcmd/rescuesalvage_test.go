package hostcmd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/internal/cli/clitest"
	"trinas/agent/rescue"
)

// checkSalvage damages the checkpoint of the only volume in a stopped agent's directory. A rescue
// without the log must then copy its file, name the damage and fail.
func checkSalvage(t *testing.T, dir string) {
	t.Helper()
	checkpoints, err := filepath.Glob(filepath.Join(dir, "volumes", "*", "checkpoint"))
	if err != nil || len(checkpoints) != 1 {
		t.Fatalf("checkpoints: %v, %v", checkpoints, err)
	}
	b, err := os.ReadFile(checkpoints[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(checkpoints[0], b[:len(b)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(args ...string) (string, error) {
		return clitest.Run(t, append([]string{"rescue", "--without-log", "--scratch", t.TempDir()}, args...)...)
	}
	if out, err := run("list", dir); err != nil || !strings.Contains(out, "salvaged in part") {
		t.Errorf("list of volumes: %q, %v", out, err)
	}
	if out, err := run("list", dir, "vm"); err == nil || out == "" {
		t.Errorf("list of files: %q, %v", out, err)
	}
	out, err := run("copy", dir, "vm", t.TempDir(), "--json")
	if err == nil || !strings.Contains(err.Error(), "damaged table") {
		t.Errorf("copy: %v", err)
	}
	var result struct {
		Doubtful []rescue.DoubtfulFile
		Salvage  rescue.Salvage
	}
	if err := json.Unmarshal([]byte(out), &result); err != nil || len(result.Doubtful) != 1 || !strings.Contains(result.Salvage.Damage, "cut short") {
		t.Errorf("copy printed %s: %v", out, err)
	}
}
