package points

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/internal/timing"
	"trinas/agent/mounts"
)

// mountSource marks our mounts in /proc/self/mounts.
const mountSource = "trinas-point"

// Mounted describes a mount. Its JSON is the command's output.
type Mounted struct {
	control.FoundPoint
	Dir string `json:"dir"`
	// Complete is false if files of the guest may be missing from the mount.
	Complete bool `json:"complete"`
	Contents
}

// Mounter shows points in directories.
type Mounter struct {
	Client *control.Client
	RunDir string
	// Self is the path of this program, which cleans up if this process is killed.
	Self string
	Keys Keys
}

// workDir has the temporary files of the mount at dir. Its process holds a lock on it.
func (m Mounter) workDir(dir string) string {
	runDir, _ := filepath.Abs(m.RunDir) // programs run in another directory; this fails only if the current one is gone
	return filepath.Join(runDir, fmt.Sprintf("mount-%.8x", sha256.Sum256([]byte(dir))))
}

// resolve does not look at the directory itself, because a mount without its process does not answer.
func resolve(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		return real, nil
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(dir))
	return filepath.Join(parent, filepath.Base(dir)), err
}

// sourceAt returns what is mounted at dir, or "".
func sourceAt(dir string) (source string) {
	all, _ := mounts.Read("/") // without /proc, libguestfs fails with its own error
	for _, m := range all {
		if m.Dir == dir {
			source = m.Source
		}
	}
	return source
}

// Mount calls ready once the point is mounted. It returns when it is unmounted, ctx ends or the agent stops.
func (m Mounter) Mount(ctx context.Context, point control.FoundPoint, dir string, ready func(Mounted) error) error {
	dir, err := resolve(dir)
	if err == nil && sourceAt(dir) != "" {
		return fmt.Errorf("something is mounted at %s already: run trinas points umount, or choose another directory", dir)
	}
	if entries, readErr := os.ReadDir(dir); cmp.Or(err, readErr) != nil || len(entries) > 0 {
		return fmt.Errorf("%s is not an empty directory: create one with mkdir", dir)
	}
	work := m.workDir(dir)
	lock, err := lockDir(work)
	if errors.Is(err, datadir.ErrInUse) {
		return fmt.Errorf("another command is mounting a point at %s: choose another directory", dir)
	} else if err != nil {
		return err
	}
	defer lock.Release()
	cancel, err := onDeath(m.Self, "points", "umount", "--run-dir", m.RunDir, dir)
	if err != nil {
		return err
	}
	defer cancel()
	defer os.RemoveAll(work)
	return m.Client.WithPoint(ctx, point, func(ctx context.Context, clones []string) error {
		return m.serve(ctx, heldPoint{point, m.Client, clones}, dir, work, ready)
	})
}

func (m Mounter) serve(ctx context.Context, point heldPoint, dir, work string, ready func(Mounted) error) error {
	var contents Contents
	listAbsent(point.Absent, &contents)
	disks, err := point.overlays(ctx, work, &contents)
	if err != nil {
		return err
	}
	if len(disks) == 0 {
		return contents.nothingShown(point.ID)
	}
	// A link spares guestfish the admin's path, which could contain anything.
	if err := os.Symlink(dir, filepath.Join(work, "mount")); err != nil {
		return err
	}
	runtime.LockOSThread() // see startAppliance
	defer runtime.UnlockOSThread()
	ctx, kill := context.WithCancel(ctx)
	a, err := startAppliance(ctx, work, len(disks))
	if err != nil {
		kill()
		return err
	}
	defer func() {
		kill()
		a.close()
		_ = detach(dir) // trinas points umount repeats it, and reports the error
	}()
	if _, err := a.do("run"); err != nil {
		return err
	}
	if err := mountAll(a, disks, m.Keys, &contents); err != nil {
		return err
	}
	if !slices.ContainsFunc(contents.FileSystems, FileSystem.Shown) {
		return contents.nothingShown(point.ID)
	}
	if _, err := a.do("mount-local mount readonly:true options:ro,noexec,fsname=" + mountSource); err != nil {
		return err
	}
	if err := ready(Mounted{point.FoundPoint, dir, contents.complete(), contents}); err != nil {
		return err
	}
	_, err = a.do("mount-local-run")
	return err
}

// detach removes our mount at dir, even if it is in use.
func detach(dir string) error {
	if sourceAt(dir) != mountSource {
		return nil
	}
	return unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
}

// releaseWait is how long Unmount waits for the mount's process to release the point.
const releaseWait = 30 * time.Second

// Unmount ends a mount, and removes what a killed process has left of one.
func (m Mounter) Unmount(ctx context.Context, dir string) error {
	dir, err := resolve(dir)
	if err != nil {
		return err
	}
	work := m.workDir(dir)
	if sourceAt(dir) != mountSource && !exists(work) {
		return fmt.Errorf("no point is mounted at %s: findmnt -S %s lists the mounted ones", dir, mountSource)
	}
	if sourceAt(dir) == mountSource {
		if err := unix.Unmount(dir, unix.UMOUNT_NOFOLLOW); err != nil && isLocked(work) {
			return fmt.Errorf("unmount %s: %w: leave that directory, and close its files", dir, err)
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, releaseWait, fmt.Errorf("the process of the mount at %s is still running: end that trinas points mount", dir))
	defer cancel()
	for isLocked(work) {
		if err := timing.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return errors.Join(detach(dir), os.RemoveAll(work))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func isLocked(dir string) bool {
	lock, err := datadir.Shared(dir)
	if err == nil {
		_ = lock.Release() // closing a directory loses nothing
	}
	return errors.Is(err, datadir.ErrInUse)
}
