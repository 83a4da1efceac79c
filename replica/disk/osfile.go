package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

const zeroChunkBytes = 1 << 20 // the size of Preallocate's writes

type osFile struct {
	awaiting     sync.RWMutex          // shared by the calls of AwaitWriteback
	writebackErr atomic.Pointer[error] // an error that one of them has found since the last Sync

	f    *os.File
	raw  syscall.RawConn // keeps f's descriptor open while a call uses it
	kind func() kind     // the type of its file system, found on first use

	mu     sync.Mutex // guards the fields below; not held across I/O, except an open
	synced direct     // O_DIRECT|O_DSYNC
	plain  direct     // O_DIRECT
	closed bool
}

// direct is a second descriptor of the file, for writes that bypass the page cache.
type direct struct {
	file    *os.File // nil: not opened, or refused
	refused bool     // the file system does not support O_DIRECT
}

func newOSFile(f *os.File) (*osFile, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	file := &osFile{f: f, raw: raw}
	file.kind = sync.OnceValue(file.findKind)
	return file, nil
}

func (f *osFile) ReadAt(p []byte, off int64) (int, error) { return f.f.ReadAt(p, off) }
func (f *osFile) Truncate(sizeBytes int64) error          { return f.f.Truncate(sizeBytes) }

func (f *osFile) WriteAt(p []byte, off int64) (done int, err error) {
	if !f.kind().writesInPieces() {
		return f.f.WriteAt(p, off)
	}
	if err := f.allocateFirst(off, int64(len(p))); err != nil {
		return 0, err
	}
	for {
		at := off + int64(done)
		n, err := f.f.WriteAt(p[done:min(len(p), done+writePieceBytes-int(at%writePieceBytes))], at)
		if done += n; err != nil || done == len(p) {
			return done, err
		}
	}
}

// call runs one system call on the file's descriptor, and repeats it if a signal interrupts it.
func (f *osFile) call(op string, fn func(fd int) error) error {
	var err error
	control := f.raw.Control(func(fd uintptr) {
		for {
			if err = fn(int(fd)); err != unix.EINTR {
				return
			}
		}
	})
	if err == nil {
		err = control
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: f.f.Name(), Err: err}
	}
	return nil
}

func (f *osFile) PunchHole(off, length int64) error {
	return f.call("punch hole in", func(fd int) error {
		return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, length)
	})
}

// Prefetch implements Prefetcher. OpenZFS from 2.2 on reads the records into its ARC (zpl_fadvise).
func (f *osFile) Prefetch(off, length int64) {
	_ = f.call("prefetch", func(fd int) error { return unix.Fadvise(fd, off, length, unix.FADV_WILLNEED) })
}

// CloneRange implements Cloner, with ioctl_ficlonerange(2).
func (f *osFile) CloneRange(source File, off, length int64) error {
	other, isOS := source.(*osFile)
	if !isOS || !f.kind().clones() {
		return errors.ErrUnsupported
	}
	return other.call("clone from", func(from int) error {
		return f.call("clone into", func(fd int) error {
			return unix.IoctlFileCloneRange(fd, &unix.FileCloneRange{Src_fd: int64(from), Src_offset: uint64(off), Src_length: uint64(length), Dest_offset: uint64(off)})
		})
	})
}

// Preallocate bypasses the page cache if it can. Cached zeros would cost a copy now, and each later WriteSync
// would have to drop them.
func (f *osFile) Preallocate(sizeBytes int64) error {
	// ZFS never writes in place, so a hole is as good as zeros.
	if info, err := f.Stat(); err == nil && info.SizeBytes == 0 && f.kind() == zfs {
		return errors.Join(f.Truncate(sizeBytes), f.Sync())
	}
	zeros := AlignedBytes(int(min(zeroChunkBytes, max(sizeBytes, 0))))
	if !f.kind().writesDirectly() {
		return errors.Join(writeZeros(f.f, zeros, sizeBytes), f.Sync())
	}
	if direct, err := f.reopen(unix.O_WRONLY | unix.O_DIRECT); err == nil {
		// Allocate one extent if the file system can. The writes then only mark its blocks as written.
		_ = f.call("allocate", func(fd int) error { return unix.Fallocate(fd, 0, 0, sizeBytes) })
		err = errors.Join(writeZeros(direct, zeros, sizeBytes), direct.Close())
		if !errors.Is(err, unix.EINVAL) {
			return errors.Join(err, f.Sync())
		}
	}
	return errors.Join(writeZeros(f.f, zeros, sizeBytes), f.Sync())
}

func writeZeros(to *os.File, zeros []byte, sizeBytes int64) error {
	for off := int64(0); off < sizeBytes; off += int64(len(zeros)) {
		if _, err := to.WriteAt(zeros[:min(int64(len(zeros)), sizeBytes-off)], off); err != nil {
			return err
		}
	}
	return nil
}

func (f *osFile) StartWriteback(off, length int64) error {
	return f.call("start write-back of", func(fd int) error {
		return unix.SyncFileRange(fd, off, length, unix.SYNC_FILE_RANGE_WRITE)
	})
}

func (f *osFile) DropCached() error {
	return f.call("drop from memory", func(fd int) error { return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) })
}

// AwaitWriteback keeps an error for Sync. Linux reports a failed write-back once per descriptor, to
// whichever call waits first (file_fdatawait_range in mm/filemap.c).
func (f *osFile) AwaitWriteback(off, length int64, drop bool) {
	f.awaiting.RLock()
	defer f.awaiting.RUnlock()
	if err := f.call("write back", func(fd int) error {
		return unix.SyncFileRange(fd, off, length, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	}); err != nil {
		f.writebackErr.Store(&err)
	} else if drop {
		_ = f.call("drop from memory", func(fd int) error { return unix.Fadvise(fd, off, length, unix.FADV_DONTNEED) }) // a hint
	}
}

func (f *osFile) Sync() error {
	err := f.call("fdatasync", unix.Fdatasync)
	f.awaiting.Lock() // a call that has taken the error may not have stored it yet
	defer f.awaiting.Unlock()
	if earlier := f.writebackErr.Swap(nil); earlier != nil {
		return *earlier
	}
	return err
}

func (f *osFile) WriteSync(p []byte, off int64) error {
	if err := checkAligned("writesync", f.f.Name(), p, off); err != nil {
		return err
	}
	if done, err := f.writeDirect(&f.synced, unix.O_DSYNC, p, off); done {
		return err
	}
	if _, err := f.f.WriteAt(p, off); err != nil {
		return err
	}
	return f.Sync()
}

func (f *osFile) WriteDirect(p []byte, off int64) error {
	if err := checkAligned("writedirect", f.f.Name(), p, off); err != nil {
		return err
	}
	done, err := f.writeDirect(&f.plain, 0, p, off)
	if !done {
		_, err = f.WriteAt(p, off)
	}
	return err
}

// writeDirect writes with O_DIRECT and the given flags. If done is false, the file system does not support
// that, and nothing was written.
func (f *osFile) writeDirect(d *direct, flags int, p []byte, off int64) (done bool, err error) {
	if !f.kind().writesDirectly() {
		return false, nil
	}
	file, err := f.openDirect(d, flags)
	if file == nil {
		return err != nil, err
	}
	// A file system that does not support this aligned O_DIRECT write returns EINVAL before it writes
	// anything. Any other error comes from the disk.
	if _, err = file.WriteAt(p, off); !errors.Is(err, unix.EINVAL) {
		return true, err
	}
	f.mu.Lock()
	d.refused = true
	f.mu.Unlock()
	return false, nil
}

func (f *osFile) ReadStored(p []byte, off int64) (int, error) {
	if err := checkAligned("readstored", f.f.Name(), p, off); err != nil {
		return 0, err
	}
	direct, err := f.reopen(unix.O_RDONLY | unix.O_DIRECT)
	if err == nil {
		defer direct.Close()
		var got int
		if got, err = readUpTo(direct, p, off); err == nil && got < len(p) {
			err = io.EOF
		}
		if !errors.Is(err, unix.EINVAL) {
			return got, err
		}
	}
	if !errors.Is(err, unix.EINVAL) && !NoDescriptor(err) {
		return 0, err
	}
	_ = f.call("forget", func(fd int) error { // a hint
		return unix.Fadvise(fd, off, int64(len(p)), unix.FADV_DONTNEED)
	})
	return f.f.ReadAt(p, off)
}

// readUpTo fills p up to the file's end. A direct read that ends inside a block has reached that end, and a
// further read from there would not be aligned.
func readUpTo(direct *os.File, p []byte, off int64) (got int, err error) {
	for got < len(p) && got%BlockBytes == 0 {
		n, err := unix.Pread(int(direct.Fd()), p[got:], off+int64(got))
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return got, &fs.PathError{Op: "read directly", Path: direct.Name(), Err: err}
		}
		if n == 0 {
			break
		}
		got += n
	}
	return got, nil
}

// openDirect returns the descriptor for direct writes, or nil if there is none. Buffered writes are just as
// durable, but slower.
func (f *osFile) openDirect(d *direct, flags int) (*os.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil, &fs.PathError{Op: "write directly", Path: f.f.Name(), Err: fs.ErrClosed}
	}
	if d.refused {
		return nil, nil
	}
	if d.file == nil {
		file, err := f.reopen(unix.O_WRONLY | unix.O_DIRECT | flags)
		if err != nil {
			d.refused = !NoDescriptor(err)
			return nil, nil
		}
		d.file = file
	}
	return d.file, nil
}

// reopen opens a second descriptor with the given flags. It uses /proc, because the file may have been
// renamed.
func (f *osFile) reopen(flags int) (again *os.File, err error) {
	err = f.call("open", func(fd int) error {
		n, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", fd), unix.O_CLOEXEC|flags, 0)
		if err == nil {
			again = os.NewFile(uintptr(n), f.f.Name())
		}
		return err
	})
	return again, err
}

func (f *osFile) Stat() (Info, error) {
	fi, err := f.f.Stat()
	if err != nil {
		return Info{}, err
	}
	return infoOf(fi), nil
}

func (f *osFile) Close() error {
	f.mu.Lock()
	synced, plain := f.synced.file, f.plain.file
	f.synced.file, f.plain.file, f.closed = nil, nil, true
	f.mu.Unlock()
	err := f.f.Close()
	for _, direct := range []*os.File{synced, plain} {
		if direct != nil {
			err = errors.Join(err, direct.Close())
		}
	}
	return err
}

func infoOf(fi fs.FileInfo) Info {
	info := Info{SizeBytes: fi.Size(), Dir: fi.IsDir()}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok {
		info.AllocatedBytes = st.Blocks * 512 // st_blocks is in units of 512 bytes on every file system
		info.Inode, info.Device = st.Ino, st.Dev
	}
	return info
}
