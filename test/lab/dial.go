package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// inNamespace runs f on a thread that is in a network namespace. A socket stays in the namespace
// that it was made in. f must not hand the making of sockets to other goroutines; net.Dialer does
// not for a single address.
func inNamespace(ns string, f func()) error {
	target, err := os.Open(filepath.Join(namespaceDir, ns))
	if err != nil {
		return fmt.Errorf("namespace %s: %w", ns, err)
	}
	defer target.Close()
	runtime.LockOSThread()
	// Not /proc/self: that is the main thread, which another goroutine may have taken into a namespace.
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("own namespace: %w", err)
	}
	defer home.Close()
	if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("enter namespace %s: %w", ns, err)
	}
	f()
	if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("leave namespace %s: %w", ns, err) // still locked: the thread ends with its goroutine
	}
	runtime.UnlockOSThread()
	return nil
}
