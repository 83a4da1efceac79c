package volume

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

// A committed entry cannot be refused, and the deletion that would free space comes behind it in the log. So what a full disk does not take
// of objects and checksums goes to the overflow, in memory, and Apply continues. Reads see it there. A file with overflow cannot be
// synced, so no checkpoint is taken, and the log keeps the entries until Drain has written everything.

// errOverflow is the answer to a sync of a file with overflow. Unlike a sync that the kernel has failed, it has lost nothing.
var errOverflow = fmt.Errorf("%w: changes wait in memory for free space", ErrNoRoom)

// overflow is that of one volume.
type overflow struct {
	fs    disk.FS
	limit int64 // Options.OverflowBytes
	bytes atomic.Int64

	mu    sync.Mutex // guards below; not held across I/O
	files map[*overflowFile]struct{}
}

// takes reports whether a change that has failed with err goes to the overflow.
func (o *overflow) takes(err error) bool { return o.limit > 0 && disk.IsNoSpace(err) }

// open opens an existing file.
func (o *overflow) open(name string) (*overflowFile, error) {
	file, err := o.fs.Open(name, disk.ReadWrite)
	if err != nil {
		return nil, err
	}
	return o.newFile(name, file), nil
}

// create opens a file that need not exist. If there is no space for it, it is in memory only, and onDisk is false.
func (o *overflow) create(name string) (f *overflowFile, onDisk bool, err error) {
	file, err := createFile(o.fs, name)
	if err != nil && !o.takes(err) {
		return nil, false, err
	}
	if f = o.newFile(name, file); err != nil {
		f.begin()
		f.cut = 0
	}
	return f, err == nil, nil
}

func (o *overflow) active() []*overflowFile {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.SortedFunc(maps.Keys(o.files), func(a, b *overflowFile) int { return cmp.Compare(a.name, b.name) })
}

// Overflow gives how many bytes of changes wait in memory, because the disk had no space for them.
func (v *Volume) Overflow() int64 { return v.overflow.bytes.Load() }

// OverflowFull reports whether Options.OverflowBytes are reached. The caller of Apply then has to wait, and to call Drain meanwhile.
func (v *Volume) OverflowFull() bool { return v.overflow.limit > 0 && v.Overflow() >= v.overflow.limit }

// Drain writes the overflow to the disk as far as it fits, and forgets what the disk holds already, as it does after a restart. Without
// mayWrite it takes no space. It may run beside everything else. An error means that this replica is broken.
func (v *Volume) Drain(mayWrite bool) error {
	for _, f := range v.overflow.active() {
		for more := true; more; {
			var err error
			if more, err = f.drainSome(mayWrite); disk.IsNoSpace(err) && mayWrite {
				more, mayWrite = true, false
			} else if err != nil && !disk.IsNoSpace(err) {
				return v.fail(fmt.Errorf("write %s: %w", v.fs.Path(f.name), err))
			}
		}
	}
	return nil
}

// drainBlocks is how many blocks are written at a time. Reads of the file wait for that.
const drainBlocks = extent.Blocks

// drainSome does one step of Drain. On the disk a truncation comes first, then the holes, then the blocks, which are newer than both.
func (f *overflowFile) drainSome(mayWrite bool) (more bool, err error) {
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
func (f *overflowFile) drainShape() error {
	if f.file == nil {
		file, err := createFile(f.of.fs, f.name)
		if err != nil {
			return err
		}
		// A checkpoint that is running has its list of directories already.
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

func (f *overflowFile) drainBlock(num int64, mayWrite bool) error {
	b := f.blocks[num]
	if mayWrite {
		if _, err := f.file.WriteAt(b.data[:], num*disk.BlockBytes); err != nil {
			return err
		}
		f.dropBlock(num)
		return nil
	}
	// Not from the page cache: after a failed write-back that holds bytes which will never reach the disk.
	stored := disk.AlignedBytes(disk.BlockBytes)
	n, err := f.file.ReadStored(stored, num*disk.BlockBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if b.differs = n == 0 || !bytes.Equal(stored, b.data[:]); !b.differs {
		f.dropBlock(num)
	}
	return nil
}

func createFile(fsys disk.FS, name string) (disk.File, error) {
	if err := fsys.MkdirAll(path.Dir(name)); err != nil {
		return nil, err
	}
	return fsys.Open(name, disk.Create)
}
