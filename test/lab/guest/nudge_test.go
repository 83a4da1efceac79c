package guest

import (
	"context"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// Goal: a kernel that has lost an interrupt of its clock gets another one. Method: a shell stands in for it, as a grandchild, and ends
// when that comes.
func TestNudge_Ticks(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	const parent, kernel = `"$@"; exit $?`, `trap "exit 0" ALRM; trap : IO; while :; do :; done`
	cmd := exec.CommandContext(ctx, "sh", "-c", parent, "sh", "sh", "-c", parent, "sh", "sh", "-c", kernel)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	nudge(ctx, cmd.Process.Pid)
	if err := cmd.Wait(); err != nil {
		t.Errorf("no tick has come: %v", err)
	}
}
