package rescue

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sort"
	"sync"

	"trinas/replica/disk"
)

// file is one file of an overlay: a file of the base (or none) under changed blocks.
//
// Invariant: where blocks has no entry, the bytes before shown are the base's, but in holes, and those from
// shown on are zeros. In a block that blocks has, bytes from size on are zeros.
type file struct {
	tree *tree
	base string // its name in the base; "": it has none

	// Held across reads and writes: copying a block and marking it copied is one step, and no
	// server waits for a file of an overlay.
	mu     sync.RWMutex
	open   int
	gone   bool      // has no name any more; freed when the last handle closes
	source disk.File // base, open while a handle is
	size   int64     // bytes
	shown  int64     // bytes from the start that show the base where no block does
	blocks map[int64]int64
	holes  []span // where the base does not show; sorted, and apart from each other
}

// span is blocks [first, end).
type span struct{ first, end int64 }

// holeFrom returns the place of the first hole that ends at block n or later. The caller holds mu.
func (f *file) holeFrom(n int64) int {
	return sort.Search(len(f.holes), func(i int) bool { return f.holes[i].end >= n })
}

// shows reports whether a byte is the base's, unless its block has changed. The caller holds mu.
func (f *file) shows(off int64) bool {
	n := off / disk.BlockBytes
	i := f.holeFrom(n + 1)
	return off < f.shown && (i == len(f.holes) || f.holes[i].first > n)
}

// makeHole has whole blocks read as zeros. It takes no more memory for being large. The caller holds mu.
func (f *file) makeHole(r span) {
	for n := r.first; n < r.end && len(f.blocks) > 0; n++ {
		if slot, changed := f.blocks[n]; changed {
			f.tree.scratch.free(slot)
			delete(f.blocks, n)
		}
	}
	from := f.holeFrom(r.first)
	to := from
	for ; to < len(f.holes) && f.holes[to].first <= r.end; to++ {
		r = span{min(r.first, f.holes[to].first), max(r.end, f.holes[to].end)}
	}
	f.holes = slices.Replace(f.holes, from, to, r)
}

func newFile(t *tree, base string, sizeBytes int64) *file {
	return &file{tree: t, base: base, size: sizeBytes, shown: sizeBytes}
}

// acquire counts a handle, and opens the base for the first.
func (f *file) acquire() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open == 0 && f.base != "" {
		source, err := f.tree.base.Open(f.base, disk.ReadOnly)
		if err != nil {
			return err
		}
		f.source = source
	}
	f.open++
	return nil
}

func (f *file) release() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.open--
	if f.open > 0 {
		return nil
	}
	if f.gone {
		f.free(0)
	}
	if f.source == nil {
		return nil
	}
	err := f.source.Close()
	f.source = nil
	return err
}

// unlink is told that the file has lost its name.
func (f *file) unlink() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.gone = true
	if f.open == 0 {
		f.free(0)
	}
}

// free forgets the blocks from block number first on. The caller holds mu.
func (f *file) free(first int64) {
	for n, slot := range f.blocks {
		if n >= first {
			f.tree.scratch.free(slot)
			delete(f.blocks, n)
		}
	}
}

func (f *file) info() disk.Info {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return disk.Info{SizeBytes: f.size, AllocatedBytes: f.size}
}

func (f *file) readAt(p []byte, off int64) (int, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if off < 0 {
		return 0, fs.ErrInvalid
	}
	if off >= f.size {
		return 0, io.EOF
	}
	n := int(min(int64(len(p)), f.size-off))
	for done := 0; done < n; {
		at := off + int64(done)
		end := min(done+int(disk.BlockBytes-at%disk.BlockBytes), n)
		if err := f.readWithin(p[done:end], at); err != nil {
			return done, err
		}
		done = end
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// readWithin reads bytes that lie in one block. The caller holds mu.
func (f *file) readWithin(p []byte, off int64) error {
	slot, changed := f.blocks[off/disk.BlockBytes]
	if changed {
		return f.tree.scratch.read(slot, p, off%disk.BlockBytes)
	}
	n := 0
	if f.shows(off) {
		want := min(int64(len(p)), f.shown-off)
		var err error
		n, err = f.readBase(p[:want], off)
		if int64(n) < want {
			return fmt.Errorf("read %s at %d: %w", f.tree.base.Path(f.base), off, unexpected(err))
		}
	}
	clear(p[n:])
	return nil
}

// readBase reads bytes of the base that lie in one block. After an error it asks the disk for that block
// alone, because the page cache may fail a larger range for one bad sector.
func (f *file) readBase(p []byte, off int64) (int, error) {
	n, err := f.source.ReadAt(p, off)
	if !disk.IsUnreadable(err) {
		return n, err
	}
	block, skip := disk.AlignedBytes(disk.BlockBytes), int(off%disk.BlockBytes)
	if n, err = f.source.ReadStored(block, off-int64(skip)); disk.IsUnreadable(err) {
		f.tree.unreadable.Store(f.base, true)
	}
	return copy(p, block[min(skip, n):n]), err
}

// unexpected turns an end of file where bytes must be into the error that it is.
func unexpected(err error) error {
	if err == nil || err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (f *file) writeAt(p []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if off < 0 {
		return 0, fs.ErrInvalid
	}
	done := 0
	for done < len(p) {
		at := off + int64(done)
		end := min(done+int(disk.BlockBytes-at%disk.BlockBytes), len(p))
		if err := f.writeWithin(p[done:end], at); err != nil {
			return done, err
		}
		done = end
		f.size = max(f.size, off+int64(done))
	}
	return done, nil
}

// writeWithin writes bytes that lie in one block. The caller holds mu.
func (f *file) writeWithin(p []byte, off int64) error {
	n := off / disk.BlockBytes
	slot, changed := f.blocks[n]
	if changed {
		return f.tree.scratch.write(slot, p, off%disk.BlockBytes)
	}
	var whole [disk.BlockBytes]byte
	if len(p) < disk.BlockBytes {
		if err := f.readWithin(whole[:], n*disk.BlockBytes); err != nil {
			return err
		}
	}
	copy(whole[off%disk.BlockBytes:], p)
	return f.put(n, whole[:])
}

// put returns block n the bytes of whole, in a new place. The caller holds mu.
func (f *file) put(n int64, whole []byte) error {
	slot := f.tree.scratch.take()
	if err := f.tree.scratch.write(slot, whole, 0); err != nil {
		f.tree.scratch.free(slot)
		return err
	}
	if f.blocks == nil {
		f.blocks = map[int64]int64{}
	}
	f.blocks[n] = slot
	return nil
}

func (f *file) truncate(size int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if size < 0 {
		return fs.ErrInvalid
	}
	if size < f.size {
		if cut := size % disk.BlockBytes; cut != 0 {
			if _, changed := f.blocks[size/disk.BlockBytes]; changed {
				if err := f.zeroWithin(size, disk.BlockBytes-cut); err != nil {
					return err
				}
			}
		}
		f.free((size + disk.BlockBytes - 1) / disk.BlockBytes)
		f.shown = min(f.shown, size)
	}
	f.size = size
	return nil
}

// zeroWithin clears bytes that lie in one block. The caller holds mu.
func (f *file) zeroWithin(off, length int64) error {
	if _, changed := f.blocks[off/disk.BlockBytes]; length == 0 || !changed && !f.shows(off) {
		return nil
	}
	return f.writeWithin(make([]byte, length), off)
}

func (f *file) punch(off, length int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if off < 0 || length < 0 {
		return fs.ErrInvalid
	}
	end := min(off+length, f.size)
	if off >= end {
		return nil
	}
	whole := span{(off + disk.BlockBytes - 1) / disk.BlockBytes, end / disk.BlockBytes}
	if whole.first > whole.end {
		return f.zeroWithin(off, end-off)
	}
	f.makeHole(whole)
	return errors.Join(f.zeroWithin(off, whole.first*disk.BlockBytes-off), f.zeroWithin(whole.end*disk.BlockBytes, end%disk.BlockBytes))
}

// handle is an open file of an overlay.
type handle struct {
	file     *file
	name     string
	readOnly bool
	once     sync.Once
	err      error
}

func (h *handle) ReadAt(p []byte, off int64) (int, error) { return h.file.readAt(p, off) }

func (h *handle) WriteAt(p []byte, off int64) (int, error) {
	if h.readOnly {
		return 0, failed("write", h.name, fs.ErrPermission)
	}
	n, err := h.file.writeAt(p, off)
	if err != nil {
		return n, failed("write", h.name, err)
	}
	return n, nil
}

func (h *handle) Truncate(sizeBytes int64) error {
	if h.readOnly {
		return failed("truncate", h.name, fs.ErrPermission)
	}
	return h.file.truncate(sizeBytes)
}

func (h *handle) PunchHole(off, length int64) error {
	if h.readOnly {
		return failed("punch", h.name, fs.ErrPermission)
	}
	return h.file.punch(off, length)
}

// Preallocate zeroes the range without taking space for it: nothing here has to last.
func (h *handle) Preallocate(sizeBytes int64) error {
	if h.readOnly {
		return failed("preallocate", h.name, fs.ErrPermission)
	}
	if err := h.file.punch(0, sizeBytes); err != nil {
		return err
	}
	return h.file.truncate(max(sizeBytes, h.file.info().SizeBytes))
}

func (h *handle) WriteSync(p []byte, off int64) error {
	_, err := h.WriteAt(p, off)
	return err
}

func (h *handle) ReadStored(p []byte, off int64) (int, error) { return h.ReadAt(p, off) }

func (h *handle) StartWriteback(int64, int64) error { return nil }
func (h *handle) AwaitWriteback(int64, int64, bool) {}
func (h *handle) WriteDirect(p []byte, off int64) error {
	_, err := h.WriteAt(p, off)
	return err
}

func (h *handle) DropCached() error        { return nil }
func (h *handle) Sync() error              { return nil }
func (h *handle) Stat() (disk.Info, error) { return h.file.info(), nil }

func (h *handle) Close() error {
	h.once.Do(func() { h.err = h.file.release() })
	return h.err
}
