package guest

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/cpu"
)

//go:embed amx/ptrace.c
var ptraceSource []byte

// kernelCommand returns the command that runs the kernel on this host.
//
// Debian 12's user-mode kernel has 2,696 bytes for a process's floating-point registers. The host's
// ptrace accepts only a whole XSAVE area, which has 11,008 bytes on a CPU with AMX, so the kernel panics
// when it starts init. A preloaded library fills the rest with zeros. No state is lost, because a
// process can use AMX only after asking the host's kernel, which a guest's cannot do.
func (m *Machine) kernelCommand(ctx context.Context) ([]string, error) {
	if !cpu.X86.HasAMXTile {
		return []string{kernel}, nil
	}
	library := filepath.Join(m.Dir, "ptrace.so")
	cmd := exec.CommandContext(ctx, "gcc", "-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", library, "-x", "c", "-")
	cmd.Stdin = bytes.NewReader(ptraceSource)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile the library that its kernel needs on a CPU with AMX (make deps installs gcc): %w: %s", err, out)
	}
	return []string{"env", "LD_PRELOAD=" + library, kernel}, nil
}
