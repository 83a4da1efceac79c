package blockdev

import (
	"context"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// backingFile serves the requests of one loop device, from PowerOn to CutPower.
type backingFile struct {
	fs.Inode
	device *Device
}

// serve runs a request unless the power is off.
func (f *backingFile) serve(request func(*Device) error) syscall.Errno {
	d := f.device
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.powered != f {
		return syscall.EIO
	}
	return fs.ToErrno(request(d))
}

func (f *backingFile) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, uint64(f.device.sizeBytes)
	return fs.OK
}

func (f *backingFile) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, fs.OK
}

func (f *backingFile) Read(_ context.Context, _ fs.FileHandle, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	var n int
	errno := f.serve(func(d *Device) (err error) {
		first, end := d.seek(off, len(dest))
		for sector := range d.unreadable {
			if first <= sector && sector < end {
				time.Sleep(d.model.BadSector)
				return syscall.EIO
			}
		}
		defer d.noteStall(time.Now())
		n, err = unix.Pread(int(d.image.Fd()), dest, off)
		return err
	})
	return fuse.ReadResultData(dest[:max(n, 0)]), errno
}

func (f *backingFile) Write(_ context.Context, _ fs.FileHandle, data []byte, off int64) (uint32, syscall.Errno) {
	var n int
	errno := f.serve(func(d *Device) (err error) {
		for sector, end := d.seek(off, len(data)); sector < end; sector++ {
			delete(d.unreadable, sector)
			if d.model.Volatile && d.flushed[sector] == nil {
				d.flushed[sector] = make([]byte, SectorBytes)
				if _, err := d.image.ReadAt(d.flushed[sector], sector*SectorBytes); err != nil {
					return err
				}
			}
		}
		d.dirty = true
		defer d.noteStall(time.Now())
		n, err = d.image.WriteAt(data, off)
		return err
	})
	return uint32(n), errno
}

func (d *Device) noteStall(began time.Time) { d.stall = max(d.stall, time.Since(began)) }

// Allocate serves discards, which keep the image small.
func (f *backingFile) Allocate(_ context.Context, _ fs.FileHandle, off, size uint64, mode uint32) syscall.Errno {
	return f.serve(func(d *Device) error { return unix.Fallocate(int(d.image.Fd()), mode, int64(off), int64(size)) })
}

func (f *backingFile) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	return f.serve(func(d *Device) error {
		if d.dirty {
			d.dirty = false
			d.flushes.Add(1)
			time.Sleep(d.model.Flush)
		}
		clear(d.flushed)
		return nil
	})
}

// transferSlack is how far transfers may be ahead of their rate, or behind it. Shorter sleeps are not exact.
const transferSlack = time.Millisecond

// transfer waits as long as the model's rate requires.
func (d *Device) transfer(bytes int) {
	if d.model.BytesPerSecond == 0 {
		return
	}
	now := time.Now()
	ahead := max(d.busyUntil.Sub(now), -transferSlack) + time.Duration(bytes)*time.Second/time.Duration(d.model.BytesPerSecond)
	if d.busyUntil = now.Add(ahead); ahead > transferSlack {
		time.Sleep(ahead)
	}
}

// seek moves the head past a request, and returns the range of its sectors.
func (d *Device) seek(off int64, bytes int) (first, end int64) {
	if off != d.head {
		time.Sleep(d.model.Seek)
	}
	d.transfer(bytes)
	d.head = off + int64(bytes)
	return off / SectorBytes, (d.head + SectorBytes - 1) / SectorBytes
}
