package pve

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// PIDDir is where Proxmox keeps the process IDs of its virtual machines.
const PIDDir = "/var/run/qemu-server"

// KillGuest kills a virtual machine, after checking its command line. It returns its process ID, or 0 if it
// is not running. The proxy uses PIDDir instead of pidDir.
func (d Dir) KillGuest(pidDir string, vmid int) (pid int, err error) {
	return d.files().kill(pidDir, vmid)
}

func (mounted) kill(pidDir string, vmid int) (int, error) {
	file := filepath.Join(pidDir, strconv.Itoa(vmid)+".pid")
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil || pid <= 1 {
		return 0, fmt.Errorf("%s holds no process id", file)
	}
	// Open the descriptor before the check. It keeps referring to that process, even if the ID is
	// reused.
	process, err := unix.PidfdOpen(pid, 0)
	if errors.Is(err, unix.ESRCH) {
		return 0, nil // the process has ended, and left its file
	}
	if err != nil {
		return 0, fmt.Errorf("guest %d: open process %d: %w", vmid, pid, err)
	}
	defer unix.Close(process)
	args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil {
		return 0, fmt.Errorf("guest %d: look at process %d: %w", vmid, pid, err)
	}
	if len(args) == 0 {
		return 0, nil // it is ending
	}
	if !isGuest(args, vmid) {
		return 0, fmt.Errorf("process %d is not guest %d, whatever %s says", pid, vmid, file)
	}
	if err := unix.PidfdSendSignal(process, unix.SIGKILL, nil, 0); err != nil {
		return 0, fmt.Errorf("guest %d: kill process %d: %w", vmid, pid, err)
	}
	return pid, nil
}

// isGuest reports whether a command line (proc_pid_cmdline(5)) is that of the guest's QEMU, as Proxmox starts it:
// "/usr/bin/kvm -id 100 ...".
func isGuest(cmdline []byte, vmid int) bool {
	args := strings.Split(string(bytes.TrimRight(cmdline, "\x00")), "\x00")
	name := filepath.Base(args[0])
	if name != "kvm" && !strings.HasPrefix(name, "qemu-system-") {
		return false
	}
	at := slices.Index(args, "-id")
	return at >= 0 && at+1 < len(args) && args[at+1] == strconv.Itoa(vmid)
}
