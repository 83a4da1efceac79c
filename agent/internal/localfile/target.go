package localfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Target writes a file of which only some ranges have data. Its methods are called in this order:
// Begin, Put for each range, Commit. Close may be called at any time.
type Target struct {
	// Name is the path of the target, or "standard output".
	Name string
	// IsDevice is set for a block device.
	IsDevice bool
	// IsStdout is set if the data goes to stdout.
	IsStdout bool

	w       io.Writer
	file    *os.File // nil if w is not a file
	pending *pendingFile
	sparse  bool // the file is regular and was empty, so zeros need not be written
	size    uint64
	offset  uint64 // everything before it has been written
	stopped <-chan struct{}
}

// Create prepares a target. The name "-" stands for stdout. If name is a directory, the target is
// the file base in it. An existing file or a block device is refused unless replace is set.
func Create(ctx context.Context, name, base string, stdout io.Writer, replace bool) (*Target, error) {
	t := &Target{Name: name, stopped: ctx.Done()}
	var err error
	if name == "-" || name == "/dev/stdout" {
		t.useStdout(stdout)
	} else {
		err = t.open(base, replace)
	}
	if err == nil && t.file != nil && isTerminal(t.file) {
		err = errors.New("it is a terminal: give a file, or redirect the output")
	}
	if err != nil {
		t.Close()
		return nil, t.failure(err)
	}
	return t, nil
}

func (t *Target) useStdout(stdout io.Writer) {
	t.Name, t.IsStdout, t.w = "standard output", true, stdout
	f, ok := stdout.(*os.File)
	if !ok {
		return
	}
	t.file = f
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
		t.sparse = err == nil && flags&unix.O_APPEND == 0
	}
}

func (t *Target) open(base string, replace bool) error {
	if t.Name == "" {
		return errors.New("the name is empty: give a file, or - for a pipe")
	}
	info, err := os.Stat(t.Name)
	if err == nil && info.IsDir() {
		t.Name = filepath.Join(t.Name, base)
		// The volume's users chose base, so a link of that name must not redirect the data.
		if info, err = os.Lstat(t.Name); err == nil && !info.Mode().IsRegular() {
			return errors.New("it exists, and is not a regular file: give another name")
		}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return t.openRegular(t.Name, replace)
	case err != nil:
		return cause(err)
	case info.Mode().IsRegular():
		resolved, err := filepath.EvalSymlinks(t.Name)
		if err != nil {
			return cause(err)
		}
		return t.openRegular(resolved, replace)
	}
	flags := os.O_WRONLY | unix.O_NOCTTY
	if t.IsDevice = isBlockDevice(info.Mode()); t.IsDevice {
		if !replace {
			return errors.New("it is a block device, whose data would be lost: add --replace to overwrite it")
		}
		flags |= os.O_EXCL
	}
	f, err := os.OpenFile(t.Name, flags, 0)
	if errors.Is(err, unix.EBUSY) {
		return errDeviceBusy
	}
	t.w, t.file = f, f
	return cause(err)
}

func (t *Target) openRegular(path string, replace bool) (err error) {
	if t.pending, err = newPendingFile(path, replace); err == nil {
		t.w, t.file, t.sparse = t.pending.File, t.pending.File, true
	}
	return err
}

// failure names the target in an error.
func (t *Target) failure(err error) error {
	if err == nil {
		return nil
	}
	if err = cause(err); err == unix.ENOSPC || err == unix.EDQUOT || err == unix.EFBIG || err == unix.EROFS || err == unix.EACCES {
		err = fmt.Errorf("%w: choose another target", err)
	}
	return fmt.Errorf("write %s: %w", t.Name, err)
}

// Begin sets the size, and refuses a target that cannot hold it.
func (t *Target) Begin(size uint64) error {
	t.size = size
	if t.sparse {
		return t.failure(t.file.Truncate(int64(size)))
	}
	if !t.IsDevice {
		return nil
	}
	capacity, err := t.file.Seek(0, io.SeekEnd)
	if err == nil && uint64(capacity) < size {
		err = fmt.Errorf("the device has %d bytes, and the image has %d: choose a larger one", capacity, size)
	}
	if err == nil {
		_, err = t.file.Seek(0, io.SeekStart)
	}
	return t.failure(err)
}

// Put writes data at an offset that is not before the end of the previous data.
func (t *Target) Put(offset uint64, data []byte) error {
	if t.sparse {
		return t.failure(t.putSparse(int64(offset), data))
	}
	err := t.zeroUpTo(offset)
	if err == nil {
		_, err = t.w.Write(data)
	}
	t.offset += uint64(len(data))
	return t.failure(err)
}

// putSparse writes the blocks of data that are not zeros.
func (t *Target) putSparse(offset int64, data []byte) error {
	for len(data) > 0 {
		zero, n := isZero(data[:min(len(data), blockBytes)]), 0
		for n < len(data) && isZero(data[n:min(len(data), n+blockBytes)]) == zero {
			n = min(len(data), n+blockBytes)
		}
		if !zero {
			if _, err := t.file.WriteAt(data[:n], offset); err != nil {
				return err
			}
		}
		data, offset = data[n:], offset+int64(n)
	}
	return nil
}

// zeroStep is the most that a device is asked to zero at a time, so that Ctrl-C takes effect.
const zeroStep = 1 << 30

// zeroUpTo fills the gap before end with zeros. A device may hold old data there.
func (t *Target) zeroUpTo(end uint64) error {
	for offload := t.IsDevice; t.offset < end; {
		select {
		case <-t.stopped:
			return context.Canceled
		default:
		}
		if n := min(end-t.offset, zeroStep) / blockBytes * blockBytes; offload && n > 0 {
			// On a block device this either guarantees zeros or fails.
			offload = unix.Fallocate(int(t.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, int64(t.offset), int64(n)) == nil
			if offload {
				t.offset += n
				if _, err := t.file.Seek(int64(t.offset), io.SeekStart); err != nil {
					return err
				}
			}
			continue
		}
		n, err := t.w.Write(zeros[:min(end-t.offset, uint64(len(zeros)))])
		if err != nil {
			return err
		}
		t.offset += uint64(n)
	}
	return nil
}

// Commit writes the trailing zeros, syncs the data, and gives a new file its name.
func (t *Target) Commit() (err error) {
	if t.sparse {
		var end int64
		if end, err = t.file.Seek(0, io.SeekEnd); err == nil { // another command may continue to write to stdout
			err = t.file.Truncate(end) // or ZFS may pad it in a power cut (replica/disk.File)
		}
	} else {
		err = t.zeroUpTo(t.size)
	}
	if err == nil && t.file != nil {
		if err = t.file.Sync(); errors.Is(err, unix.EINVAL) { // a pipe
			err = nil
		}
	}
	if err == nil && t.pending != nil {
		err = t.pending.publish()
	}
	return t.failure(err)
}

// Close discards a file that was not committed.
func (t *Target) Close() {
	switch {
	case t.pending != nil:
		t.pending.close()
	case t.file != nil && !t.IsStdout:
		t.file.Close() // Commit has synced it
	}
}
