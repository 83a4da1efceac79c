package lab

import (
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/test/need"
)

// mountLoop mounts a new, sparse file system at dir, on a loop device that nothing else writes to.
func mountLoop(t *testing.T, dir, kind, size string) {
	t.Helper()
	if err := Need("mkfs."+kind, "mount"); err != nil {
		need.Missing(t, err)
	}
	const script = `mkdir -p -m 700 "$0" && image=$(mktemp -p /var/tmp) && trap 'rm "$image"' EXIT &&
		truncate -s "$2" "$image" && mkfs.$1 -q "$image" && mount -o loop "$image" "$0"`
	if out, err := exec.Command("sh", "-c", script, dir, kind, size).CombinedOutput(); err != nil {
		need.Unavailable(t, "this machine cannot mount %s on a loop device: %v: %s", kind, err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // it goes with the last process
}

// emptyDisk returns a directory for Options.Dir on a file system of its own. A test that moves replicas needs
// one: a move is refused unless 15 % of the disk stay free, which the machine's own disk may not have.
func emptyDisk(t *testing.T) string {
	t.Helper()
	need.LongRun(t)
	needNamespaces(t)
	dir, err := os.MkdirTemp("/var/tmp", "trinas-disk-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(dir) })
	mountLoop(t, dir, "xfs", "64G")
	return dir
}
