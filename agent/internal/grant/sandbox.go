package grant

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// makeWritable lifts ProtectSystem= for one directory, in the mount namespace of the process pid.
//
// ReadWritePaths= would need the path when the unit starts, and systemd would not start the agent while
// that disk is dead or hangs.
func makeWritable(pid int, dir *os.File) error {
	info, err := dir.Stat()
	if err != nil {
		return err
	}
	return inMountNamespaceOf(pid, func() error {
		inside, err := os.Open(dir.Name())
		if err != nil {
			return fmt.Errorf("the sandbox of trinas.service hides it (%w): choose a directory such as /srv/trinas", err)
		}
		defer inside.Close()
		if seen, err := inside.Stat(); err != nil || !os.SameFile(seen, info) {
			return errors.New("the agent still sees the disk that was there before: run systemctl restart trinas")
		}
		if !isReadOnly(inside) {
			return nil
		}
		if err := remountWritable(inside); err != nil {
			return &fs.PathError{Op: "remount", Path: dir.Name(), Err: err}
		}
		return nil
	})
}

func isReadOnly(dir *os.File) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(int(dir.Fd()), &st) == nil && st.Flags&unix.ST_RDONLY != 0
}

// remountWritable adds a mount only if it must. One of its own would keep the disk mounted in the
// sandbox when the admin unmounts it.
func remountWritable(dir *os.File) error {
	const flags = unix.AT_EMPTY_PATH | unix.AT_RECURSIVE
	writable := &unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}
	if isMountPoint(dir) {
		return unix.MountSetattr(int(dir.Fd()), "", flags, writable)
	}
	tree, err := unix.OpenTree(int(dir.Fd()), "", flags|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree)
	if err := unix.MountSetattr(tree, "", flags, writable); err != nil {
		return err
	}
	return unix.MoveMount(tree, "", int(dir.Fd()), "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH)
}

func inMountNamespaceOf(pid int, do func() error) error {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	if err != nil {
		return err
	}
	defer namespace.Close()
	return onOwnThread(func() error {
		if err := unix.Unshare(unix.CLONE_FS); err != nil { // setns(2) needs that
			return os.NewSyscallError("unshare", err)
		}
		if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS); err != nil {
			return os.NewSyscallError("setns", err)
		}
		return do()
	})
}

// onOwnThread calls do on a thread that ends afterwards. The main thread never ends, and would keep a
// namespace with all its mounts.
func onOwnThread(do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != os.Getpid() {
			done <- do()
			return
		}
		done <- onOwnThread(do)
		runtime.UnlockOSThread()
	}()
	return <-done
}
