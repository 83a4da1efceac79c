package need

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

func TestMain(m *testing.M) {
	PrivateMounts()
	m.Run()
}

// Goal: the program that has started a test does not see its mounts.
func TestPrivateMounts(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		Unavailable(t, "cannot mount: %v", err)
	}
	defer syscall.Unmount(dir, 0)
	for pid, want := range map[int]bool{os.Getpid(): true, os.Getppid(): false} {
		if table, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/mounts"); err != nil || strings.Contains(string(table), dir) != want {
			t.Errorf("process %d must see the mount: %t (%v)", pid, want, err)
		}
	}
}
