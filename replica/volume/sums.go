package volume

import (
	"container/list"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/disk"
)

// Each block of an object has a checksum, so that bytes which its disk has changed are never answered (DESIGN.md,
// Checksums). They are this replica's own: no table, image or digest has them. Those of small objects are together in one
// file (sumssmall.go). Each other object has a file of its own for them, sums/<epoch, 16 hex>/<file id, 16 hex>, with four
// bytes a block, little endian, by the block's place:
//
//	0 4 8 12 ...
//	+-+-+-+-+
//	| CRC-32C of the block, zeros where the object has ended; 1 for a CRC of 0; 0, or a hole: not known
//	+-+-+-+-+
//
// Not known are holes, and what a version without checksums has written. A verification takes what it reads there for right;
// if it was damaged before, the comparison of replicas finds that as ever, and the Repair makes the checksums anew.
//
// A write of whole blocks notes checksums in memory, and reads nothing. They go to their file when too many are
// dirty (sumpages.go), and before a sync of the object counts: as the object's bytes, they are durable with the checkpoint, or done again
// by the log. Reads take no lock that keeps writes out, so a write may come between bytes and checksum: only what is wrong again
// with Apply kept out counts. Until the replica is consistent nothing is checked: objects may be newer than their checksums.
const (
	sumsDir   = "sums"
	sumBytes  = 4
	pageBytes = extentBlocks * sumBytes // of one extent's checksums
)

// sums is what the objects of a volume share for their checksums.
type sums struct {
	fs         disk.FS
	overflow   *overflow     // opens objects and their files of checksums
	epoch      uint64        // of the files of checksums that count (sumsmark.go)
	most       int           // pages in memory, about; half of them may be dirty
	consistent func() bool   // Volume.Consistent
	any        atomic.Bool   // an object has a file of checksums, or had: a volume of small files is spared looking for them
	crowded    chan struct{} // wakes the background goroutine that saves pages (1 buffered)
	swept      bool          // what earlier runs have left over is gone; guarded by Volume.gate

	mu           sync.Mutex // guards below, and the pages of all objects; not held across I/O
	clean, dirty list.List  // of *sumPage, most recently used first
	small        map[FileID][]uint32
	page         [extentBlocks]uint32 // to work on a small object's
}

func (s *sums) dir() string { return fmt.Sprintf("%s/%016x", sumsDir, s.epoch) }

func (s *sums) path(id FileID) string { return fmt.Sprintf("%s/%016x", s.dir(), uint64(id)) }

// summedFile is an object's file with its checksums. One goroutine at a time changes it; others read meanwhile, and may
// find a block without its new checksum.
type summedFile struct {
	*overflowFile
	of  *sums
	id  FileID
	own atomic.Bool // its checksums have a file

	io   sync.RWMutex  // held while the checksums' file is changed, shared while it is read
	file *overflowFile // theirs, once own
	// saveErr is the first error of saving pages. It is kept so that no later Sync succeeds. Guarded by io.
	saveErr error
	pages   map[uint32]*sumPage

	punches pendingPunches
}

// open gives an object's file its checksums.
func (s *sums) open(id FileID, object *overflowFile) (*summedFile, error) {
	f := &summedFile{overflowFile: object, of: s, id: id, punches: pendingPunches{gate: make(chan struct{}, 1)}}
	if !s.any.Load() || s.isSmall(id) {
		return f, nil
	}
	file, err := s.overflow.open(s.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, errors.Join(err, object.Close())
	}
	f.file = file
	f.own.Store(true)
	return f, nil
}

// remove takes an object's checksums away. What a crash brings back belongs to no file.
func (s *sums) remove(id FileID) error {
	s.mu.Lock()
	delete(s.small, id)
	s.mu.Unlock()
	if !s.any.Load() {
		return nil
	}
	if err := s.fs.Remove(s.path(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// outgrow gives the object, which is not small any more, a file for its checksums.
func (f *summedFile) outgrow() error {
	f.io.Lock()
	defer f.io.Unlock()
	if f.own.Load() {
		return nil // a verification was quicker
	}
	s := f.of
	file, _, err := s.overflow.create(s.path(f.id))
	if err != nil {
		return err
	}
	if err := file.Truncate(0); err != nil { // a crash may have left one of later entries, which are to come again
		return errors.Join(err, file.Close())
	}
	s.any.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &sumPage{of: f, dirty: true, loaded: true}
	copy(p.sums[:], s.small[f.id])
	delete(s.small, f.id)
	s.put(p)
	f.file = file
	f.own.Store(true)
	return nil
}

func (f *summedFile) WriteAt(p []byte, off int64) (int, error) {
	err := f.write(p, off, func() error {
		_, err := f.overflowFile.WriteAt(p, off)
		return err
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

func (f *summedFile) WriteDirect(p []byte, off int64) error {
	return f.write(p, off, func() error { return f.overflowFile.WriteDirect(p, off) })
}

// write has do write p at off, and notes the checksums.
func (f *summedFile) write(p []byte, off int64, do func() error) error {
	end := off + int64(len(p))
	if err := f.finishPunches(uint64(off), uint64(end)); err != nil {
		return err
	}
	if end > smallBytes && !f.own.Load() {
		if err := f.outgrow(); err != nil {
			return err
		}
	}
	var head, tail uint32 // of the first and last block, if written in part
	var err error
	if first := min(end, (off/disk.BlockBytes+1)*disk.BlockBytes); first-off < disk.BlockBytes {
		head, err = f.partly(p[:first-off], off)
	}
	if last := end - end%disk.BlockBytes; err == nil && last < end && last > off {
		tail, err = f.partly(p[last-off:], last)
	}
	if err == nil {
		err = do()
	}
	if err != nil {
		return err
	}
	_ = eachExtent(off, end, func(num uint32, at, stop int64) error {
		var now [extentBlocks]uint32
		from, n := at%ExtentBytes/disk.BlockBytes, 0
		for ; at < stop; n++ {
			next := min(stop, (at/disk.BlockBytes+1)*disk.BlockBytes)
			switch {
			case next-at == disk.BlockBytes:
				now[n] = sumOf(p[at-off : next-off])
			case at == off:
				now[n] = head
			default:
				now[n] = tail
			}
			at = next
		}
		f.setSums(num, uint(from), now[:n])
		return nil
	})
	return f.of.bound()
}

// learn notes what an extent holds, where that is not known, and tells of the rest; b may end early.
func (f *summedFile) learn(num uint32, b []byte) (SumsState, error) {
	if int64(num)*ExtentBytes+int64(len(b)) > smallBytes && !f.own.Load() {
		if err := f.outgrow(); err != nil {
			return "", err
		}
	}
	var now [extentBlocks]uint32
	for i := 0; i*disk.BlockBytes < len(b); i++ {
		now[i] = sumOf(b[i*disk.BlockBytes : min(len(b), (i+1)*disk.BlockBytes)])
	}
	state := SumsRight
	err := f.use(num, func(sums *[extentBlocks]uint32) (changed bool) {
		for i, sum := range now {
			if sums[i] == 0 && sum != 0 {
				sums[i], changed = sum, true
			} else if sum != 0 && sum != sums[i] {
				state = SumsWrong
			}
		}
		return changed
	})
	return state, err
}

var blockBuffers = sync.Pool{New: func() any { return new([disk.BlockBytes]byte) }}

// block reads the block that off is in.
func (f *summedFile) block(b *[disk.BlockBytes]byte, off int64) error {
	n, err := f.ReadAt(b[:], off-off%disk.BlockBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	clear(b[n:])
	return nil
}

// partly gives the checksum that a block has once p, which lies in it, is written at off. A block that is damaged
// stays so: it gets one that it does not have.
func (f *summedFile) partly(p []byte, off int64) (uint32, error) {
	b := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(b)
	if err := f.block(b, off); err != nil {
		return 0, err
	}
	had, err := f.sum(off)
	if err != nil {
		return 0, err
	}
	damaged := had != 0 && had != sumOf(b[:]) && f.of.consistent()
	copy(b[off%disk.BlockBytes:], p)
	sum := sumOf(b[:])
	if damaged {
		sum = max(sum^1<<31, 1)
	}
	return sum, nil
}

// sum gives the checksum of the block that off is in.
func (f *summedFile) sum(off int64) (sum uint32, err error) {
	err = f.use(uint32(off/ExtentBytes), func(sums *[extentBlocks]uint32) bool {
		sum = sums[off%ExtentBytes/disk.BlockBytes]
		return false
	})
	return sum, err
}

func (f *summedFile) PunchHole(off, length int64) error {
	if err := f.overflowFile.PunchHole(off, length); err != nil {
		return err
	}
	return f.clearSums(off, off+length)
}

// clearSums makes the checksums of bytes [off, end), which are whole blocks, unknown.
func (f *summedFile) clearSums(off, end int64) error {
	return f.useBlocks(off, end, func(_ int64, sums []uint32) bool {
		known := slices.Max(sums) != 0
		clear(sums)
		return known
	})
}

// clearSumsUnread is like clearSums, but does not wait for the old checksums to be read.
func (f *summedFile) clearSumsUnread(off, end int64) error {
	var none [extentBlocks]uint32
	return eachExtent(off, end, func(num uint32, at, stop int64) error {
		f.setSums(num, uint(at%ExtentBytes/disk.BlockBytes), none[:(stop-at)/disk.BlockBytes])
		return f.of.bound()
	})
}

func (f *summedFile) Truncate(size int64) error {
	var tail uint32 // of the block that size is in, if it is known
	var err error
	if in := size % disk.BlockBytes; in > 0 {
		if tail, err = f.sum(size); err == nil && tail != 0 {
			tail, err = f.partly(make([]byte, disk.BlockBytes-in), size)
		}
	}
	if err == nil {
		err = f.overflowFile.Truncate(size)
	}
	if err == nil {
		err = f.forget(int64(blocksOf(uint64(size))))
	}
	if err != nil || tail == 0 {
		return err
	}
	return f.use(uint32(size/ExtentBytes), func(sums *[extentBlocks]uint32) bool {
		sums[size%ExtentBytes/disk.BlockBytes] = tail
		return true
	})
}

// forget drops the checksums from a block on.
func (f *summedFile) forget(block int64) error {
	if !f.own.Load() {
		return f.use(0, func(sums *[extentBlocks]uint32) bool {
			clear(sums[min(block, extentBlocks):])
			return true
		})
	}
	f.io.Lock()
	defer f.io.Unlock()
	s := f.of
	s.mu.Lock()
	last := uint32(block / extentBlocks)
	for num, p := range f.pages {
		if num > last {
			s.drop(p)
		} else if num == last {
			clear(p.sums[block%extentBlocks:])
			s.touch(p, true)
		}
	}
	s.mu.Unlock()
	return f.file.Truncate(block * sumBytes)
}

// wrong gives the offset of the first block of p, which was read from off on, that is not what was written; -1 for
// none. A block that p has a part of is read again, whole, and p gets its part from there.
func (f *summedFile) wrong(p []byte, off int64) (at int64, err error) {
	bad := int64(-1)
	err = eachExtent(off, off+int64(len(p)), func(num uint32, at, stop int64) error {
		var want [extentBlocks]uint32
		from, to := at%ExtentBytes/disk.BlockBytes, (stop-1)%ExtentBytes/disk.BlockBytes+1
		if err := f.use(num, func(sums *[extentBlocks]uint32) bool {
			copy(want[:], sums[from:to])
			return false
		}); err != nil {
			return err
		}
		for i := 0; at < stop && bad < 0; i++ {
			next := min(stop, (at/disk.BlockBytes+1)*disk.BlockBytes)
			if want[i] != 0 {
				good, err := f.isRead(p[at-off:next-off], at, want[i])
				if err != nil {
					return err
				}
				if !good {
					bad = at - at%disk.BlockBytes
				}
			}
			at = next
		}
		return nil
	})
	return bad, err
}

// isRead reports whether the block that p, read at off, is or has a part of, has that checksum.
func (f *summedFile) isRead(p []byte, off int64, sum uint32) (bool, error) {
	if off%disk.BlockBytes == 0 && sumOf(p) == sum { // of a file's last block p is mostly all there is
		return true, nil
	}
	if len(p) == disk.BlockBytes {
		return false, nil
	}
	b := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(b)
	if err := f.block(b, off); err != nil {
		return false, err
	}
	copy(p, b[off%disk.BlockBytes:])
	return sumOf(b[:]) == sum, nil
}

// Sync returns once the object and its checksums are durable.
func (f *summedFile) Sync() error {
	if err := f.finishAllPunches(); err != nil {
		return err
	}
	if f.own.Load() {
		if err := f.loadAndSave(); err != nil {
			return err
		}
		if err := f.file.Sync(); err != nil {
			return err
		}
	}
	return f.overflowFile.Sync()
}

// discard forgets the overflow of an object that is removed.
func (f *summedFile) discard() {
	f.overflowFile.discard()
	if f.own.Load() {
		f.file.discard()
	}
}

// Close drops checksums that were not saved: the log has what they are of.
func (f *summedFile) Close() error {
	f.io.Lock()
	defer f.io.Unlock()
	f.of.mu.Lock()
	for _, p := range f.pages {
		f.of.drop(p)
	}
	f.of.mu.Unlock()
	err := f.overflowFile.Close()
	if f.file != nil {
		err = errors.Join(err, f.file.Close())
	}
	return err
}

var zeroBlock [disk.BlockBytes]byte

// sumOf is a block's checksum; one that ends early has zeros behind it.
func sumOf(block []byte) uint32 {
	crc := crcOf(0, block)
	if len(block) < disk.BlockBytes {
		crc = crcOf(crc, zeroBlock[len(block):])
	}
	return max(crc, 1)
}

// eachExtent calls do for the part of bytes [off, end) in each extent.
func eachExtent(off, end int64, do func(num uint32, at, stop int64) error) error {
	for off < end {
		num := off / ExtentBytes
		stop := min(end, (num+1)*ExtentBytes)
		if err := do(uint32(num), off, stop); err != nil {
			return err
		}
		off = stop
	}
	return nil
}
