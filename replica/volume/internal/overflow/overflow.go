// Package overflow keeps changes of a volume's files in memory while the disk is full.
//
// A committed entry cannot be refused, and the deletion that would free space follows it in the log.
// So the changes that a full disk does not take go to the overflow, and Apply continues. Reads see
// them there.
//
// A file with overflow must never report a successful sync. No checkpoint is then taken, and the log
// keeps the entries until Drain has written everything. Floor 1.
package overflow

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// ErrNoSpace means that a checkpoint cannot be taken for lack of space. Nothing is lost.
var ErrNoSpace = errors.New("no free space for a checkpoint")

// ErrPending is the result of syncing a file with overflow. Unlike a sync that has failed in the
// kernel, it has lost nothing.
var ErrPending = fmt.Errorf("%w: changes wait in memory for free space", ErrNoSpace)

// Buffer holds the changes of one volume that wait for free space.
type Buffer struct {
	fs    disk.FS
	limit int64
	bytes atomic.Int64

	mu    sync.Mutex // guards below; not held across I/O
	files map[*File]struct{}
}

// New returns an empty buffer for the files in fsys. With a limit of 0, it takes no changes, and
// writes to a full disk fail.
func New(fsys disk.FS, limitBytes int64) *Buffer {
	return &Buffer{fs: fsys, limit: limitBytes, files: map[*File]struct{}{}}
}

// Bytes returns the size of the changes that wait.
func (o *Buffer) Bytes() int64 { return o.bytes.Load() }

// IsFull reports whether the limit is reached. The buffer still takes changes, so the caller must stop.
func (o *Buffer) IsFull() bool { return o.limit > 0 && o.Bytes() >= o.limit }

// Drain writes as many changes as fit, and forgets those that the disk already holds. Without mayWrite
// it uses no space. A lack of space is no error.
func (o *Buffer) Drain(mayWrite bool) error {
	for _, f := range o.active() {
		for more := true; more; {
			var err error
			if more, err = f.drainSome(mayWrite); disk.IsNoSpace(err) && mayWrite {
				more, mayWrite = true, false
			} else if err != nil && !disk.IsNoSpace(err) {
				return fmt.Errorf("write %s: %w", o.fs.Path(f.name), err)
			}
		}
	}
	return nil
}

// takes reports whether a change that has failed with err goes to the overflow.
func (o *Buffer) takes(err error) bool { return o.limit > 0 && disk.IsNoSpace(err) }

// Open opens an existing file.
func (o *Buffer) Open(name string) (*File, error) {
	file, err := o.fs.Open(name, disk.ReadWrite)
	if err != nil {
		return nil, err
	}
	return o.newFile(name, file), nil
}

// Create opens a file that need not exist. If there is no space for it, it is in memory only, and onDisk is false.
func (o *Buffer) Create(name string) (f *File, onDisk bool, err error) {
	file, err := CreateFile(o.fs, name)
	if err != nil && !o.takes(err) {
		return nil, false, err
	}
	if f = o.newFile(name, file); err != nil {
		f.begin()
		f.cut = 0
	}
	return f, err == nil, nil
}

func (o *Buffer) active() []*File {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.SortedFunc(maps.Keys(o.files), func(a, b *File) int { return cmp.Compare(a.name, b.name) })
}

// drainBlocks is how many blocks are written at a time. Reads of the file wait for that.
const drainBlocks = extent.Blocks

// drainSome does one step of Drain. It writes the truncation first, then the holes, and then the
// blocks, which are newer than both.
func (f *File) drainSome(mayWrite bool) (more bool, err error) {
	defer f.lock()()
	if !f.overflows.Load() || f.discarded || f.file == nil && !mayWrite {
		return false, nil
	}
	if err := f.drainShape(); err != nil {
		return false, err
	}
	var due []int64
	for num, b := range f.blocks {
		if mayWrite || !b.differs {
			due = append(due, num)
		}
	}
	slices.Sort(due)
	for _, num := range due[:min(len(due), drainBlocks)] {
		if err := f.drainBlock(num, mayWrite); err != nil {
			return false, err
		}
	}
	if len(f.blocks) == 0 {
		f.end()
	}
	return len(due) > drainBlocks, nil
}

// drainShape creates, truncates and punches the file on the disk.
func (f *File) drainShape() error {
	if f.file == nil {
		file, err := CreateFile(f.of.fs, f.name)
		if err != nil {
			return err
		}
		// A running checkpoint has already listed the directories that it will sync.
		for dir := f.name; dir != "." && err == nil; {
			dir = path.Dir(dir)
			err = f.of.fs.SyncDir(dir)
		}
		if err != nil {
			return errors.Join(err, file.Close())
		}
		f.file = file
	}
	if f.cut != noCut {
		if err := f.file.Truncate(f.cut); err != nil {
			return err
		}
		f.cut = noCut
	}
	for len(f.holes) > 0 {
		if err := punchBeforeEnd(f.file, f.holes[0]); err != nil {
			return err
		}
		f.holes = f.holes[1:]
		f.of.bytes.Add(-holeCostBytes)
	}
	return nil
}

func (f *File) drainBlock(num int64, mayWrite bool) error {
	b := f.blocks[num]
	if mayWrite {
		if _, err := f.file.WriteAt(b.data[:], num*disk.BlockBytes); err != nil {
			return err
		}
		f.dropBlock(num)
		return nil
	}
	// Bypass the page cache: after a failed write-back it holds bytes that will never reach the disk.
	stored := disk.AlignedBytes(disk.BlockBytes)
	n, err := f.file.ReadStored(stored, num*disk.BlockBytes)
	if err != nil && !errors.Is(err, io.EOF) && !disk.IsUnreadable(err) {
		return err
	}
	if b.differs = n == 0 || !bytes.Equal(stored, b.data[:]); !b.differs {
		f.dropBlock(num)
	}
	return nil
}

// CreateFile creates a file, and the directories above it.
func CreateFile(fsys disk.FS, name string) (disk.File, error) {
	if err := fsys.MkdirAll(path.Dir(name)); err != nil {
		return nil, err
	}
	return fsys.Open(name, disk.Create)
}
