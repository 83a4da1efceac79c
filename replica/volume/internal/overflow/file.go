package overflow

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

const (
	noCut         = math.MaxInt64
	holeCostBytes = 32              // what a hole counts in the overflow
	fileCostBytes = disk.BlockBytes // and a file
)

// File is an open file together with the changes that its disk had no space for. Once there are
// any, all later writes join them, which keeps their order. Close discards them, so the file must
// stay open until it has been synced. Its methods behave like those of disk.File.
type File struct {
	of        *Buffer
	name      string
	overflows atomic.Bool // if false, file may be used without the gate

	gate      chan struct{} // holds one element while the fields below are used, I/O and all
	file      disk.File     // nil: not created yet
	cut       int64         // the size that file is to be truncated to; noCut: none
	holes     []extent.Run  // to be punched into it
	blocks    map[int64]*overflowBlock
	sizeBytes int64 // the file is at least this long
	discarded bool
}

type overflowBlock struct {
	data    [disk.BlockBytes]byte
	differs bool // it was compared with the disk, and has not changed since
}

func (o *Buffer) newFile(name string, file disk.File) *File {
	return &File{of: o, name: name, gate: make(chan struct{}, 1), file: file, cut: noCut}
}

// Name returns the file's path within the volume.
func (f *File) Name() string { return f.name }

// HasOverflow reports whether changes of the file wait in memory.
func (f *File) HasOverflow() bool { return f.overflows.Load() }

// OnDisk returns the underlying file, which lacks the overflow. It is nil only while there is some.
func (f *File) OnDisk() disk.File { return f.file }

func (f *File) lock() (unlock func()) {
	f.gate <- struct{}{}
	return func() { <-f.gate }
}

// begin makes the file overflow, unless it already does. end undoes that when nothing is left.
func (f *File) begin() {
	if f.overflows.Load() {
		return
	}
	f.blocks, f.sizeBytes = map[int64]*overflowBlock{}, 0
	f.of.bytes.Add(fileCostBytes)
	f.of.mu.Lock()
	f.of.files[f] = struct{}{}
	f.of.mu.Unlock()
	f.overflows.Store(true)
}

func (f *File) end() {
	f.of.mu.Lock()
	delete(f.of.files, f)
	f.of.mu.Unlock()
	f.of.bytes.Add(-fileCostBytes - int64(len(f.blocks))*disk.BlockBytes - int64(len(f.holes))*holeCostBytes)
	f.blocks, f.holes = nil, nil
	f.overflows.Store(f.discarded)
}

// Discard forgets the overflow of a file that is removed or closed. Drain does not create it afterwards.
func (f *File) Discard() {
	if !f.overflows.Load() {
		return
	}
	defer f.lock()()
	if f.overflows.Load() && !f.discarded {
		f.discarded = true
		f.end()
	}
}

func (f *File) dropBlock(num int64) {
	delete(f.blocks, num)
	f.of.bytes.Add(-disk.BlockBytes)
}

func (f *File) ReadAt(p []byte, off int64) (int, error) {
	if !f.overflows.Load() {
		return f.file.ReadAt(p, off)
	}
	defer f.lock()()
	return f.read(p, off)
}

// read is ReadAt with the gate held.
func (f *File) read(p []byte, off int64) (n int, err error) {
	end := off + int64(len(p))
	if f.file != nil && off < f.cut {
		if n, err = f.file.ReadAt(p[:min(end, f.cut)-off], off); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
	}
	clear(p[n:])
	for _, h := range f.holes {
		if from, to := max(off, int64(h.Offset)), min(end, int64(h.End)); from < to {
			clear(p[from-off : to-off])
		}
	}
	for at := off; at < end; at += disk.BlockBytes - at%disk.BlockBytes {
		if b := f.blocks[at/disk.BlockBytes]; b != nil {
			copy(p[at-off:], b.data[at%disk.BlockBytes:])
		}
	}
	if n = max(n, int(min(end, f.sizeBytes)-off)); n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Size returns the file's length, with the changes that wait in memory.
func (f *File) Size() (size int64, err error) {
	defer f.lock()()
	if f.file != nil {
		info, err := f.file.Stat()
		if err != nil {
			return 0, err
		}
		size = info.SizeBytes
	}
	if f.overflows.Load() {
		size = max(min(size, f.cut), f.sizeBytes)
	}
	return size, nil
}

// HasLostName reports whether the file was removed or replaced by another program.
func (f *File) HasLostName() (bool, error) {
	if f.overflows.Load() {
		return false, nil // it may not have been created yet
	}
	named, err := f.of.fs.Stat(f.name)
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return true, nil
		}
		return false, err
	}
	open, err := f.file.Stat()
	return err == nil && open.Inode != named.Inode, err
}

func (f *File) WriteAt(p []byte, off int64) (int, error) {
	if !f.overflows.Load() {
		if n, err := f.file.WriteAt(p, off); !f.of.takes(err) {
			return n, err
		}
	}
	return len(p), f.keep(p, off)
}

func (f *File) WriteDirect(p []byte, off int64) error {
	if !f.overflows.Load() {
		if err := f.file.WriteDirect(p, off); !f.of.takes(err) {
			return err
		}
	}
	return f.keep(p, off)
}

// keep writes to the overflow. It rounds up to whole blocks, because an object's length has no
// meaning.
func (f *File) keep(p []byte, off int64) error {
	defer f.lock()()
	if f.discarded {
		return nil
	}
	f.begin()
	for len(p) > 0 {
		num, in := off/disk.BlockBytes, off%disk.BlockBytes
		b := f.blocks[num]
		if b == nil {
			b = &overflowBlock{}
			if in > 0 || len(p) < disk.BlockBytes {
				if _, err := f.read(b.data[:], off-in); err != nil && !errors.Is(err, io.EOF) {
					return err
				}
			}
			f.blocks[num] = b
			f.of.bytes.Add(disk.BlockBytes)
		}
		f.sizeBytes = max(f.sizeBytes, off-in+disk.BlockBytes)
		n := copy(b.data[in:], p)
		b.differs, p, off = false, p[n:], off+int64(n)
	}
	return nil
}

// PunchHole frees whole blocks. It tries the disk first, because that frees space.
func (f *File) PunchHole(off, length int64) error {
	defer f.lock()()
	hole := extent.Run{Offset: uint64(off), End: uint64(off + length)}
	for num := range f.blocks {
		if at := num * disk.BlockBytes; at >= off && at < off+length {
			f.dropBlock(num)
		}
	}
	if f.file == nil || f.discarded {
		return nil
	}
	if err := punchBeforeEnd(f.file, hole); !f.of.takes(err) {
		return err
	}
	f.begin()
	f.holes = append(f.holes, hole)
	f.of.bytes.Add(holeCostBytes)
	return nil
}

// punchBeforeEnd never punches at or past the file's end, which an indirect write may be moving
// meanwhile (disk.File.PunchHole). Only the caller shortens the file, so the end cannot move back
// before the punch.
func punchBeforeEnd(file disk.File, hole extent.Run) error {
	info, err := file.Stat()
	if err != nil || int64(hole.Offset) >= info.SizeBytes {
		return err
	}
	return file.PunchHole(int64(hole.Offset), int64(hole.End-hole.Offset))
}

// Truncate also tries the disk first.
func (f *File) Truncate(sizeBytes int64) error {
	defer f.lock()()
	for num, b := range f.blocks {
		if in := sizeBytes - num*disk.BlockBytes; in <= 0 {
			f.dropBlock(num)
		} else if in < disk.BlockBytes {
			clear(b.data[in:])
			b.differs = false
		}
	}
	f.sizeBytes = min(f.sizeBytes, sizeBytes)
	if f.file == nil || f.discarded {
		return nil
	}
	if err := f.file.Truncate(sizeBytes); !f.of.takes(err) {
		return err
	}
	f.begin()
	f.cut = min(f.cut, sizeBytes)
	return nil
}

// Sync returns ErrPending while changes wait in memory.
func (f *File) Sync() error {
	if f.overflows.Load() {
		return ErrPending
	}
	return f.file.Sync()
}

func (f *File) StartWriteback(off, length int64) error {
	if f.overflows.Load() {
		return nil
	}
	return f.file.StartWriteback(off, length)
}

func (f *File) AwaitWriteback(off, length int64, drop bool) {
	if !f.overflows.Load() {
		f.file.AwaitWriteback(off, length, drop)
	}
}

func (f *File) DropCached() error {
	if f.overflows.Load() {
		return nil
	}
	return f.file.DropCached()
}

func (f *File) Close() error {
	f.Discard()
	if f.file == nil {
		return nil
	}
	return f.file.Close()
}
