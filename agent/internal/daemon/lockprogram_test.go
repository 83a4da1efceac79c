package daemon

import (
	"errors"
	"os"
	"strings"
	"testing"

	"trinas/test/need"

	"golang.org/x/sys/unix"
)

// The program's code and constants are locked, and nothing else: Go could not return a locked heap.
func TestLockProgram(t *testing.T) {
	need.LongRun(t) // many machines skip it, and Go would then never cache this package's result
	if !hasCapability(t, unix.CAP_IPC_LOCK) {
		need.Unavailable(t, "locking a whole program needs CAP_IPC_LOCK")
	}
	t.Cleanup(func() {
		if err := unix.Munlockall(); err != nil {
			t.Error(err)
		}
	})
	if err := lockProgram(); err != nil {
		t.Fatal(err)
	}
	program, programErr := os.Executable()
	smaps, smapsErr := os.ReadFile("/proc/self/smaps")
	if err := errors.Join(programErr, smapsErr); err != nil {
		t.Fatal(err)
	}
	// Each mapping begins with its addresses and its file, and ends with its flags (proc_pid_smaps(5)).
	var mapping string
	ofProgram := 0
	for line := range strings.Lines(string(smaps)) {
		if mapping == "" {
			mapping = strings.TrimSpace(line)
		}
		if !strings.HasPrefix(line, "VmFlags:") {
			continue
		}
		isLocked := strings.Contains(line, " lo ")
		if strings.HasSuffix(mapping, program) {
			ofProgram++
			if !isLocked {
				t.Errorf("not locked: %s", mapping)
			}
		} else if isLocked && !strings.Contains(mapping, "/") {
			t.Errorf("locked, but not from a file: %s", mapping)
		}
		mapping = ""
	}
	if ofProgram == 0 {
		t.Errorf("found no mapping of %s", program)
	}
}
