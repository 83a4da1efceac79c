package daemon

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// becomeIOFlusher tells the kernel that this process takes part in writing back dirty memory (prctl(2),
// PR_SET_IO_FLUSHER). Its own allocations then do not wait for a loopback NFS mount, which in turn waits for
// this process.
//
// The state belongs to a thread, and new threads inherit it, but Go's runtime has already started some.
// execve(2) keeps the state too. So on the first call, the thread that has it executes the program again,
// which keeps the process ID and systemd's sockets. It uses the program's path, because that gives the
// process the name that top, ss and the kernel's messages show. If an upgrade has just replaced the file, the
// new program runs.
func becomeIOFlusher() error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	state, err := unix.PrctlRetInt(unix.PR_GET_IO_FLUSHER, 0, 0, 0, 0)
	if err != nil {
		return fmt.Errorf("prctl PR_GET_IO_FLUSHER: %w", err)
	}
	if state == 1 {
		return nil
	}
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("restart as I/O flusher: %w", err)
	}
	if err := unix.Prctl(unix.PR_SET_IO_FLUSHER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("prctl PR_SET_IO_FLUSHER: %w", err)
	}
	return fmt.Errorf("restart as I/O flusher: %w", unix.Exec(program, os.Args, os.Environ()))
}
