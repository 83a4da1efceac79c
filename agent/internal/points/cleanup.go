// Package points mounts and tests restore points and a mirror's copies, for the command line. It runs as
// root outside the agent, because it starts libguestfs and Proxmox's commands.
//
// It must never let the host's kernel read a mounted guest's file system, and never remove a guest that
// is not its own copy. Floor 7.
package points

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"trinas/agent/datadir"
	"trinas/agent/internal/program"
)

// RunDir has the locks and temporary files. Only root can write there, unlike in the agent's /run/trinas.
const RunDir = "/run/trinas-points"

// onDeath starts a process that runs a command if this one dies. cancel ends it without that.
func onDeath(command ...string) (cancel func(), err error) {
	watcher := exec.Command("sh", append([]string{"-c", `read -r line || exec "$@"`, "sh"}, command...)...)
	watcher.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C is not for it
	alive, err := watcher.StdinPipe()
	if err == nil {
		err = watcher.Start()
	}
	if err != nil {
		return nil, err
	}
	return func() {
		_, _ = io.WriteString(alive, "\n")
		_ = watcher.Wait() // it has nothing to report
	}, nil
}

// lockDir creates a directory, and locks it for as long as this process lives.
func lockDir(dir string) (*datadir.Lock, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("%w: run this as root", err)
	}
	return datadir.Exclusive(dir)
}

func run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := program.Output(ctx, name, args...)
	return string(out), err
}

func lastWords(output string) string {
	words := strings.Fields(output)
	return strings.Join(words[max(0, len(words)-60):], " ")
}
