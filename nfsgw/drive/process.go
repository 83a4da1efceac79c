package drive

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Process is a client's process. The zero Process is one that is not known.
type Process struct {
	PID     int    `json:"pid"`
	Started uint64 `json:"started"` // clock ticks since boot: process IDs are used again
}

// peerOf returns the process at the other end of a Unix socket.
func peerOf(nc net.Conn) (p Process) {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return p
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return p
	}
	_ = raw.Control(func(fd uintptr) { // it fails only on a closed connection
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			p, _ = running(int(cred.Pid))
		}
	})
	return p
}

// running returns the process with that ID, the zero Process if there is none or it has ended.
func running(pid int) (Process, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		return Process{}, nil
	}
	const state, startTime = 0, 19 // fields 3 and 22 of proc_pid_stat(5), counted from behind the name
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= startTime || fields[state] == "Z" {
		return Process{}, err
	}
	started, err := strconv.ParseUint(fields[startTime], 10, 64)
	if err != nil {
		return Process{}, err
	}
	return Process{PID: pid, Started: started}, nil
}

// runs is true in doubt, as when the agent has too many files open: a process that has ended loses its write cache.
func (p Process) runs() bool {
	now, err := running(p.PID)
	return p.PID != 0 && (err != nil || now == p)
}
