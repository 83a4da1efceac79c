// Package readback reads files back from the disk, bypassing the page cache, to find damage before
// the next start depends on them. It also keeps a copy of a node's small files in memory.
//
// It must never report a file as damaged because of a legitimate write that is in flight or has
// failed.
//
// Floor 0.
package readback

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"trinas/replica/disk"
)

// Damage describes a file that does not hold what this node has written to it.
type Damage struct {
	Path     string `json:"path"` // the full path on its node
	Cause    string `json:"cause"`
	Repaired bool   `json:"repaired"`
	// ReadError is the disk's error if it could not read the file. Only the file's own node has it.
	ReadError error `json:"-"`
}

// NewDamage describes a file for which a check has returned err.
func NewDamage(fsys disk.FS, name string, err error) Damage {
	if errors.Is(err, fs.ErrNotExist) {
		return Damage{Path: fsys.Path(name), Cause: "it is missing"}
	}
	d := Damage{Path: fsys.Path(name), Cause: err.Error()}
	if disk.IsUnreadable(err) {
		d.ReadError = err
	}
	return d
}

// NoteRepair records the result of an attempt to repair the file.
func (d *Damage) NoteRepair(err error) {
	if d.Repaired = err == nil; err != nil {
		d.Cause += "; the repair failed: " + err.Error()
	}
}

// ErrDiffers is the cause for a file whose content is not the expected one.
var ErrDiffers = errors.New("its content is not what was last written")

// Pace limits the rate of reading. It is called before n bytes are read, and fails only if ctx ends.
type Pace func(ctx context.Context, n int) error

// Unpaced is a Pace without a limit.
func Unpaced(ctx context.Context, _ int) error { return ctx.Err() }

// windowBytes is how much a File reads from the disk at a time.
const windowBytes = 1 << 20

// File is a disk.File whose ReadAt reads from the disk. It is meant for one goroutine that reads
// sequentially. Bytes that are written after Open may be read as they were before.
type File struct {
	disk.File
	SizeBytes int64 // at the time of Open
	inode     uint64

	// BeforeRead, if set, is called before n bytes are read from the disk. Its error ends the read.
	BeforeRead func(n int) error

	buf    []byte
	window []byte // the file's bytes from start on
	start  int64
}

// Open opens a file by its name, so that it reads what the next start would find.
func Open(fsys disk.FS, name string) (*File, error) {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &File{File: file, SizeBytes: info.SizeBytes, inode: info.Inode}, nil
}

// Replaces reports whether f is known to be another file than one that was opened earlier by the
// same name.
func (f *File) Replaces(earlier disk.File) bool {
	info, err := earlier.Stat()
	return err == nil && info.Inode != f.inode
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		at := off + int64(n)
		if at < f.start || at >= f.start+int64(len(f.window)) {
			if err := f.load(at); err != nil {
				return n, err
			}
		}
		n += copy(p[n:], f.window[at-f.start:])
	}
	return n, nil
}

// load moves the window so that it contains the byte at off.
func (f *File) load(off int64) error {
	if f.buf == nil {
		f.buf = disk.AlignedBytes(int(min(windowBytes, f.SizeBytes&^(disk.BlockBytes-1)+disk.BlockBytes)))
	}
	if f.BeforeRead != nil {
		if err := f.BeforeRead(len(f.buf)); err != nil {
			return err
		}
	}
	f.start, f.window = off&^(disk.BlockBytes-1), nil
	n, err := f.ReadStored(f.buf, f.start)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if f.start+int64(n) <= off {
		return io.EOF
	}
	f.window = f.buf[:n]
	return nil
}

// Compare returns an error unless the disk holds exactly want under name.
func Compare(fsys disk.FS, name string, want []byte) error {
	got, err := ReadFile(fsys, name, int64(len(want)))
	if err == nil && !bytes.Equal(got, want) {
		return ErrDiffers
	}
	return err
}

// ReadFile reads a whole file from the disk. It fails unless the file has sizeBytes.
func ReadFile(fsys disk.FS, name string, sizeBytes int64) ([]byte, error) {
	f, err := Open(fsys, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := f.CheckSize(sizeBytes); err != nil {
		return nil, err
	}
	b := make([]byte, sizeBytes)
	_, err = f.ReadAt(b, 0)
	return b, err
}

// CheckSize returns an error unless the file has sizeBytes.
func (f *File) CheckSize(sizeBytes int64) error {
	if f.SizeBytes != sizeBytes {
		return fmt.Errorf("it has %d bytes instead of %d", f.SizeBytes, sizeBytes)
	}
	return nil
}
