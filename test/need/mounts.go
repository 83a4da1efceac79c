package need

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
)

// privateVariable marks a process that has a mount namespace from PrivateMounts.
const privateVariable = "TRINAS_TEST_PRIVATE_MOUNTS"

// netnsDir is where ip-netns(8) mounts network namespaces.
const netnsDir = "/run/netns"

// PrivateMounts starts the program again in a mount namespace of its own, so call it first in TestMain or main. Other
// programs then never see a test's disks: trinas init would take one for its host's old node. The mounts also end with
// the process. It does nothing where the process may not mount.
func PrivateMounts() {
	if os.Getenv(privateVariable) != "" {
		return
	}
	runtime.LockOSThread() // the namespace is this thread's, until the exec
	if syscall.Unshare(syscall.CLONE_NEWNS) != nil {
		runtime.UnlockOSThread()
		return
	}
	// As a slave, it keeps no disk busy that the machine unmounts. That fails in a chroot, which shares no mounts.
	_ = syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_SLAVE, "")
	if os.MkdirAll(netnsDir, 0o755) == nil { // other programs would find names without namespaces there
		_ = syscall.Mount("tmpfs", netnsDir, "tmpfs", 0, "mode=755") // the machine's directory works too
	}
	self, err := os.Executable()
	if err == nil {
		err = syscall.Exec(self, os.Args, append(os.Environ(), privateVariable+"=1"))
	}
	fmt.Fprintln(os.Stderr, "start again in a mount namespace:", err)
	os.Exit(1)
}
