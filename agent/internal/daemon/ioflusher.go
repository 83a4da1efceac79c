package daemon

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// becomeIOFlusher tells the kernel that this process is part of the path by which memory is
// cleaned (prctl(2), PR_SET_IO_FLUSHER): its own allocations must then not wait for a loopback NFS
// mount that waits for us.
//
// The state belongs to a thread and is inherited by threads it starts later, but Go's runtime has
// started some already. It is also kept by execve(2): so the first time around the thread that
// has it starts the program again, in place: the process id stays, and systemd's sockets with it. By its path, whose last part is the name that top, ss and the kernel's messages have
// for the process and each of its threads. When an upgrade has replaced the file just now, it is the new program that continues.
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
