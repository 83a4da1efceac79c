package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// flushDevice models a SATA SSD without power-loss protection. It is a loop device without FUA, whose backing
// file this process serves. A flush that follows a write takes flushTime, and blocks the device meanwhile.
// Nothing is synced to the real disk.
type flushDevice struct {
	fs.Inode
	path      string // of the loop device
	dir       string // where the backing file is mounted
	image     *os.File
	sizeBytes int64

	flushTime atomic.Int64
	flushes   atomic.Int64

	mu    sync.Mutex // held during a request
	dirty bool
}

// newFlushDevice creates a device whose files are named after dir. Its flush takes no time yet.
func newFlushDevice(ctx context.Context, dir string, sizeBytes int64) (*flushDevice, error) {
	image, err := os.Create(dir + ".img")
	if err != nil {
		return nil, err
	}
	d, root := &flushDevice{dir: dir, image: image, sizeBytes: sizeBytes}, &fs.Inode{}
	var server *fuse.Server
	if err = errors.Join(image.Truncate(sizeBytes), os.Mkdir(dir, 0o700)); err == nil {
		server, err = fs.Mount(dir, root, &fs.Options{
			MountOptions: fuse.MountOptions{DirectMountStrict: true, Name: "slowflush", MaxWrite: 1 << 20},
			OnAdd: func(ctx context.Context) {
				root.AddChild("disk", root.NewPersistentInode(ctx, d, fs.StableAttr{}), false)
			},
		})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("serve a device at %s: %w", dir, err), image.Close())
	}
	go func() { // a process in another mount namespace may keep the device after close
		server.Wait()
		image.Close()
	}()
	out, err := exec.CommandContext(ctx, "losetup", "--find", "--show", filepath.Join(dir, "disk")).CombinedOutput()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("losetup: %w: %s", err, out), d.close())
	}
	d.path = strings.TrimSpace(string(out))
	return d, nil
}

// close releases the device as soon as nothing uses it.
func (d *flushDevice) close() (err error) {
	if d.path != "" {
		err = exec.Command("losetup", "--detach", d.path).Run()
	}
	return errors.Join(err, unix.Unmount(d.dir, unix.MNT_DETACH))
}

func (d *flushDevice) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, uint64(d.sizeBytes)
	return fs.OK
}

func (d *flushDevice) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, fs.OK
}

func (d *flushDevice) Read(_ context.Context, _ fs.FileHandle, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := unix.Pread(int(d.image.Fd()), dest, off)
	return fuse.ReadResultData(dest[:max(n, 0)]), fs.ToErrno(err)
}

func (d *flushDevice) Write(_ context.Context, _ fs.FileHandle, data []byte, off int64) (uint32, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dirty = true
	n, err := d.image.WriteAt(data, off)
	return uint32(n), fs.ToErrno(err)
}

func (d *flushDevice) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dirty {
		d.dirty = false
		d.flushes.Add(1)
		time.Sleep(time.Duration(d.flushTime.Load()))
	}
	return fs.OK
}
