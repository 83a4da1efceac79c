package lab

import (
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"trinas/test/need"
)

// mountLoop mounts a new, sparse file system at dir, on a loop device that nothing else writes to. Its
// blocks are in memory, and are released when they are freed.
func mountLoop(t *testing.T, dir, kind, size string) {
	t.Helper()
	if err := Need("mkfs."+kind, "mount"); err != nil {
		need.Missing(t, err)
	}
	const script = `mkdir -p -m 700 "$0" && image=$(mktemp -p /dev/shm) && trap 'rm "$image"' EXIT &&
		truncate -s "$2" "$image" && mkfs.$1 -q "$image" && mount -o loop,discard "$image" "$0"`
	if out, err := exec.Command("sh", "-c", script, dir, kind, size).CombinedOutput(); err != nil {
		need.Unavailable(t, "this machine cannot mount %s on a loop device: %v: %s", kind, err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // it goes with the last process
}

// ownDisk returns a directory for a lab, on an empty file system that no other test uses. The machine's disk
// would change the results: while it is busy, the nodes rightly hand their primaries over, and with less than
// 15 % of free space they refuse moves. LAB_DIR names a directory on a real disk to use instead.
func ownDisk(t *testing.T) string {
	t.Helper()
	if dir := os.Getenv("LAB_DIR"); dir != "" {
		return dir
	}
	dir, err := os.MkdirTemp("/var/tmp", "trinas-disk-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(dir) })
	mountLoop(t, dir, "ext4", "64G")
	return dir
}
