package guest

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// nudgeInterval is how long an interrupt of the guest may stay unnoticed.
const nudgeInterval = 500 * time.Microsecond

// tickEvery is how many nudges pass before one is a tick of the guest's clock.
const tickEvery = 200

// nudge wakes the guest's kernel every nudgeInterval until ctx ends. root is the process that Run has
// started, whose grandchild the kernel is.
//
// A user-mode kernel on its way to idle notes an interrupt (SIGIO: a packet is there) for later, and
// then sleeps until the next signal, whose coming it takes for granted: with a 100 Hz clock a reply
// waits 10 ms or longer. One more SIGIO, for which nothing is found to do, ends the sleep. Measured:
// open, read and close of a file through NFS took 62 ms, and take 1.5 with this.
//
// On a busy host that kernel now and then loses an interrupt of its clock (SIGALRM). Each one sets the timer for the next, so
// all that sleeps in the guest would sleep for ever. One more SIGALRM has it set the timer anew.
func nudge(ctx context.Context, root int) {
	tick := time.NewTicker(nudgeInterval)
	defer tick.Stop()
	kernel := -1 // its descriptor
	defer func() {
		if kernel >= 0 {
			_ = unix.Close(kernel)
		}
	}()
	for nudges := 1; ; nudges++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if kernel < 0 {
			kernel = findKernel(root)
			continue
		}
		signal := unix.SIGIO
		if nudges%tickEvery == 0 {
			signal = unix.SIGALRM
		}
		if err := unix.PidfdSendSignal(kernel, signal, nil, 0); err != nil {
			return // it has ended
		}
	}
}

// findKernel returns a descriptor of the kernel's process, or -1 before that can take a SIGIO.
func findKernel(root int) int {
	shell := child(root)
	pid := child(shell)
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return -1
	}
	for line := range strings.Lines(string(b)) {
		caught, ok := strings.CutPrefix(line, "SigCgt:") // proc_pid_status(5): a mask, in hexadecimal
		if !ok {
			continue
		}
		mask, err := strconv.ParseUint(strings.TrimSpace(caught), 16, 64)
		if err != nil || mask&(1<<(unix.SIGIO-1)) == 0 {
			return -1
		}
		if fd, err := unix.PidfdOpen(pid, 0); err == nil {
			return fd
		}
	}
	return -1
}

// child returns the first child of a process, 0 when it has none.
func child(pid int) int {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return 0
	}
	first, _, _ := strings.Cut(string(b), " ")
	n, err := strconv.Atoi(first)
	if err != nil {
		return 0
	}
	return n
}
