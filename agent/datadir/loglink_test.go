package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"trinas/test/need"

	"golang.org/x/sys/unix"
)

// probeWithReadOnly calls ProbeWrite while this thread cannot write to the directory closed.
func probeWithReadOnly(t *testing.T, dir, closed string) error {
	err := os.Chmod(closed, 0o500)
	if err == nil && os.Geteuid() == 0 {
		runtime.LockOSThread() // the thread ends with the test, and its mounts with it
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			need.Unavailable(t, "this machine has no mount namespaces: %v", err)
		}
		if err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err == nil {
			err = unix.Mount("none", closed, "tmpfs", unix.MS_RDONLY, "")
			defer unix.Unmount(closed, unix.MNT_DETACH)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return ProbeWrite(dir, "log")
}

// Goal: if the log is a relative link that leads out of the sandbox, the error names the link and its cure.
// A link that works is left alone.
func TestProbeWrite_RelativeLink(t *testing.T) {
	top := target(t.TempDir())
	dir, device := filepath.Join(top, "data"), filepath.Join(top, "ssd")
	log := filepath.Join(dir, "log")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Mkdir(device, 0o700), os.Symlink("../ssd", log), ProbeWrite(dir, "log")); err != nil {
		t.Fatal(err)
	}
	err := probeWithReadOnly(t, dir, device)
	for _, want := range []string{log + " is a symbolic link to ../ssd", "run ln -sfn " + device + " " + log + " as root"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
	if full := explainLink(log, unix.ENOSPC); full != unix.ENOSPC {
		t.Errorf("the link is blamed for another fault: %v", full)
	}
}
