package object

import (
	"container/list"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/overflow"
)

// Each block of an object has a checksum, so that bytes which the disk has changed are never served
// (../../DESIGN.md, Checksums). The checksums are local to this replica. Those of all small objects
// share one file (sumssmall.go). Any other object has its own file, sums/<epoch>/<ID>, with 16 hex
// digits each. It holds four little-endian bytes per block:
//
//	0 4 8 12 ...
//	+-+-+-+-+
//	| checksum of the block (checksum.go), with zeros where the object has ended; 0, or a hole: not known
//	+-+-+-+-+
//
// blockcheck.go describes how a block without a checksum is treated.
//
// A write of whole blocks sets their checksums in memory, and reads nothing. They are saved when
// too many are dirty (sumpages.go), and by a sync of the object. So, like the data, they are either
// durable with the checkpoint, or restored by replaying the log.
//
// Reads do not lock writes out, and may see new bytes with an old checksum. A mismatch therefore
// counts only if it persists while Apply is locked out. Nothing is checked until the replica is
// consistent, because objects may be newer than their checksums.
const (
	SumsDir   = "sums"
	SumBytes  = 4
	PageBytes = extent.Blocks * SumBytes // of one extent's checksums
)

// sums holds the checksum state that all objects of a volume share.
type sums struct {
	fs         disk.FS
	overflow   *overflow.Buffer // opens objects and their files of checksums
	lost       *losses
	tolerated  toleratedExtents
	bad        blockSet[bool]                    // the recorded blocks, and whether a repair has failed (badblocks.go)
	unreadable blockSet[time.Time]               // when the disk last failed to read them (unreadable.go)
	diskWorks  func() bool                       // Config.DiskWorks
	readFailed func(error)                       // Config.ReadFailed
	holdsData  func(id ID, from, to uint64) bool // Config.HoldsData
	blocksOf   func(ID) *extent.Map              // Config.BlocksOf
	hasPeers   func() bool                       // Config.HasPeers
	epoch      uint64                            // of the valid checksum files (sumsmark.go)
	most       int                               // approximate limit of pages in memory; half may be dirty
	consistent func() bool                       // Config.Consistent
	xxh3       atomic.Bool                       // new checksums are of that kind
	any        atomic.Bool                       // a checksum file exists or existed; otherwise none is looked for
	narrowing  atomic.Pointer[failedRead]        // the latest one, or nil
	crowded    chan struct{}                     // wakes the background goroutine that saves pages (1 buffered)
	swept      bool                              // leftovers of earlier runs are removed; only checkpoints use it

	mu           sync.Mutex // guards below, and the pages of all objects; not held across I/O
	clean, dirty list.List  // of *sumPage, most recently used first
	small        map[ID][]uint32
	lengths      map[ID]int64          // the durable length of each checksum file that is known or open; 0: none yet
	page         [extent.Blocks]uint32 // scratch space for a small object
}

func (s *sums) dir() string { return fmt.Sprintf("%s/%016x", SumsDir, s.epoch) }

func (s *sums) path(id ID) string { return fmt.Sprintf("%s/%016x", s.dir(), uint64(id)) }

// File is an object's file with its checksums. One goroutine at a time changes it; others read meanwhile, and may
// find a block without its new checksum.
type File struct {
	*overflow.File
	of  *sums
	id  ID
	own atomic.Bool // its checksums have a file

	// leastBytes is a length that the object is known to have reached, or beyond which it lacks
	// nothing. Only the goroutine that changes the object uses it.
	leastBytes int64

	file atomic.Pointer[overflow.File] // of the checksums, once own; changed with io held
	// scanFailed is set from a scan's read of a bad sector in that file until readBack, which repairs it.
	// Scans do not read the file meanwhile, because each attempt may stall the disk for seconds.
	scanFailed atomic.Bool

	io          ioLock           // held while the checksums' file is changed, shared while it is read; guards below
	sumsBytes   int64            // the least length of that file (sumsfile.go)
	sumsChanged bool             // it has changed since it has grown
	replaced    []*overflow.File // earlier ones, which stay open until Close
	closed      bool
	saveErr     error // the first error of saving pages. It is kept so that no later Sync succeeds.

	pages map[uint32]*sumPage // guarded by sums.mu

	punches pendingPunches
}

// open pairs an object's file with its checksums.
func (s *sums) open(id ID, object *overflow.File) (*File, error) {
	f := &File{File: object, of: s, id: id, io: newIOLock(), punches: pendingPunches{gate: make(chan struct{}, 1)}}
	if !s.any.Load() || s.isSmall(id) {
		return f, nil
	}
	s.mu.Lock()
	f.sumsBytes = s.lengths[id]
	s.mu.Unlock()
	file, err := s.overflow.Open(s.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		if f.sumsBytes == 0 {
			return f, nil
		}
		file, _, err = s.overflow.Create(s.path(id)) // its first use finds it too short
	}
	if err != nil {
		return nil, errors.Join(err, object.Close())
	}
	s.mu.Lock()
	s.lengths[id] = max(s.lengths[id], f.sumsBytes)
	s.mu.Unlock()
	f.file.Store(file)
	f.own.Store(true)
	return f, nil
}

// remove removes an object's checksums. If a crash brings their file back, no object uses it.
func (s *sums) remove(id ID) error {
	s.mu.Lock()
	delete(s.small, id)
	delete(s.lengths, id)
	s.mu.Unlock()
	if err := errors.Join(s.lost.forget(id, 0), s.replaced(id, 0, extent.MaxObjectBytes)); err != nil || !s.any.Load() {
		return err
	}
	if err := s.fs.Remove(s.path(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// outgrow creates the checksum file of an object that is no longer small.
func (f *File) outgrow() error {
	f.io.Lock()
	defer f.io.Unlock()
	if f.own.Load() {
		return nil // a verification was quicker
	}
	s := f.of
	file, _, err := s.overflow.Create(s.path(f.id))
	if err != nil {
		return err
	}
	if err := file.Truncate(0); err != nil { // a crash may have left one from entries that will be replayed
		return errors.Join(err, file.Close())
	}
	s.any.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &sumPage{of: f, dirty: true, loaded: true}
	copy(p.sums[:], s.small[f.id])
	delete(s.small, f.id)
	s.put(p)
	s.lengths[f.id] = 0
	f.file.Store(file)
	f.own.Store(true)
	return nil
}

// WriteAt writes p, and updates the checksums.
func (f *File) WriteAt(p []byte, off int64) (int, error) {
	err := f.write(p, off, func() error {
		_, err := f.File.WriteAt(p, off)
		return err
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteDirect is like WriteAt, but bypasses the page cache. p and off must be aligned.
func (f *File) WriteDirect(p []byte, off int64) error {
	return f.write(p, off, func() error { return f.File.WriteDirect(p, off) })
}

// write calls do to write p at off, and updates the checksums.
func (f *File) write(p []byte, off int64, do func() error) error {
	end := off + int64(len(p))
	if err := f.beforeGrowth(end); err != nil {
		return err
	}
	if end > SmallBytes && !f.own.Load() {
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
		err = f.writeOverUnreadable(off, end, func() error { return f.writeOverPunches(uint64(off), uint64(end), do) })
	}
	if err != nil {
		return err
	}
	_ = EachExtent(off, end, func(num uint32, at, stop int64) error {
		var now [extent.Blocks]uint32
		from, n := at%extent.Bytes/disk.BlockBytes, 0
		for ; at < stop; n++ {
			next := min(stop, (at/disk.BlockBytes+1)*disk.BlockBytes)
			switch {
			case next-at == disk.BlockBytes:
				now[n] = f.of.sumOf(p[at-off : next-off])
			case at == off:
				now[n] = head
			default:
				now[n] = tail
			}
			at = next
		}
		f.SetSums(num, uint(from), now[:n])
		return nil
	})
	return errors.Join(f.of.replaced(f.id, uint64(off), uint64(end)), f.of.bound())
}

var blockBuffers = sync.Pool{New: func() any { return new([disk.BlockBytes]byte) }}

// Block reads the block that off is in.
func (f *File) Block(b *[disk.BlockBytes]byte, off int64) error {
	n, err := f.ReadAt(b[:], off-off%disk.BlockBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	clear(b[n:])
	return nil
}

// partly returns the checksum that a block has once p, which lies in it, is written at off. A block
// that fails its checksum continues to fail, and an unverified one stays unverified.
func (f *File) partly(p []byte, off int64) (uint32, error) {
	b := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(b)
	if err := f.blockToChange(b, off); err != nil {
		return 0, err
	}
	s, start := f.of, off-off%disk.BlockBytes
	if x := s.blocksOf(f.id); x == nil || !x.Allocated(uint64(off)/disk.BlockBytes) {
		// The rest of a new block is zeros, whatever an older copy of the object has there.
		if !IsZero(b[:]) {
			clear(b[:])
			if _, err := f.File.WriteAt(b[:], start); err != nil {
				return 0, err
			}
		}
		copy(b[off-start:], p)
		return s.sumOf(b[:]), nil
	}
	had, err := f.Sum(off)
	if err != nil {
		return 0, err
	}
	passed, wasZero, wasFiller := Matches(b[:], had), IsZero(b[:]), HasFiller(b[:])
	copy(b[off-start:], p)
	if passed {
		return s.sumOf(b[:]), nil
	}
	// Until the replica is consistent, a crash may explain a mismatch: it can keep a block and lose
	// its checksum, or the reverse.
	switch suspect := s.lost.suspects(f.id, off); {
	case suspect && (had != 0 || wasZero):
		return FailingSum(b[:]), nil
	case had != 0 && s.consistent(), wasFiller, s.isBad(f.id, off):
		var block extent.Bitmap
		block.Add(uint(off % extent.Bytes / disk.BlockBytes))
		return FailingSum(b[:]), f.RecordBad(uint32(off/extent.Bytes), block)
	case suspect || s.hasPeers():
		return 0, nil
	}
	return s.sumOf(b[:]), nil // no other replica could confirm it
}

// Sum returns the checksum of the block that off is in.
func (f *File) Sum(off int64) (sum uint32, err error) {
	err = f.use(uint32(off/extent.Bytes), func(sums *[extent.Blocks]uint32) bool {
		sum = sums[off%extent.Bytes/disk.BlockBytes]
		return false
	})
	return sum, err
}

// PunchHole frees whole blocks, and clears their checksums.
func (f *File) PunchHole(off, length int64) error {
	if err := f.File.PunchHole(off, length); err != nil {
		return err
	}
	return errors.Join(f.ClearSums(off, off+length), f.of.replaced(f.id, uint64(off), uint64(off+length)))
}

// ClearSums makes the checksums of bytes [off, end), which are whole blocks, unknown.
func (f *File) ClearSums(off, end int64) error {
	return f.useBlocks(off, end, func(_ int64, sums []uint32) bool {
		known := slices.Max(sums) != 0
		clear(sums)
		return known
	})
}

// clearSumsUnread is like ClearSums, but does not wait for the old checksums to be read.
func (f *File) clearSumsUnread(off, end int64) error {
	var none [extent.Blocks]uint32
	return EachExtent(off, end, func(num uint32, at, stop int64) error {
		f.SetSums(num, uint(at%extent.Bytes/disk.BlockBytes), none[:(stop-at)/disk.BlockBytes])
		return f.of.bound()
	})
}

// Truncate sets the object's length, and updates the checksums.
func (f *File) Truncate(size int64) error {
	var had, tail uint32 // of the block that size is in
	err := f.beforeGrowth(size)
	if in := size % disk.BlockBytes; in > 0 && err == nil {
		if had, err = f.Sum(size); err == nil && had != 0 {
			tail, err = f.partly(make([]byte, disk.BlockBytes-in), size)
		} else if err == nil {
			err = f.blockToChange(new([disk.BlockBytes]byte), size)
		}
	}
	if err == nil {
		f.leastBytes = size
		err = f.File.Truncate(size)
	}
	if err == nil {
		err = f.forget(int64(extent.BlocksOf(uint64(size))))
	}
	if err != nil || had == 0 {
		return err
	}
	return f.use(uint32(size/extent.Bytes), func(sums *[extent.Blocks]uint32) bool {
		sums[size%extent.Bytes/disk.BlockBytes] = tail
		return true
	})
}

// forget drops the checksums from a block on. Their file keeps its length (sumsfile.go).
func (f *File) forget(block int64) error {
	if err := errors.Join(f.of.lost.forget(f.id, uint64(block)), f.of.replaced(f.id, uint64(block)*disk.BlockBytes, extent.MaxObjectBytes)); err != nil {
		return err
	}
	if !f.own.Load() {
		return f.use(0, func(sums *[extent.Blocks]uint32) bool {
			clear(sums[min(block, extent.Blocks):])
			return true
		})
	}
	// Whole blocks of the file are punched. The checksums before them are cleared in memory.
	punchFrom := int64(extent.BlocksOf(uint64(block*SumBytes))) * disk.BlockBytes
	if err := f.clearSumsUnread(block*disk.BlockBytes, punchFrom/SumBytes*disk.BlockBytes); err != nil {
		return err
	}
	f.io.Lock()
	defer f.io.Unlock()
	if err := f.discardIfShort(); err != nil {
		return err
	}
	s, file := f.of, f.file.Load()
	s.mu.Lock()
	for num, p := range f.pages {
		if int64(num)*PageBytes >= punchFrom {
			s.drop(p)
		}
	}
	s.mu.Unlock()
	size, err := file.Size()
	if err != nil || size <= punchFrom {
		return err
	}
	f.sumsChanged = true
	return file.PunchHole(punchFrom, int64(extent.BlocksOf(uint64(size)))*disk.BlockBytes-punchFrom)
}

// Sync returns once the object and its checksums are durable.
func (f *File) Sync() error {
	if err := f.finishAllPunches(); err != nil {
		return err
	}
	if f.own.Load() {
		if err := f.syncSums(); err != nil {
			return err
		}
	}
	return f.File.Sync()
}

// discard forgets the overflow of an object that is removed.
func (f *File) discard() {
	f.File.Discard()
	if f.own.Load() {
		f.file.Load().Discard()
	}
}

// Close drops the checksums that were not saved. Replaying the log restores them.
func (f *File) Close() error {
	f.io.Lock()
	defer f.io.Unlock()
	f.of.mu.Lock()
	for _, p := range f.pages {
		f.of.drop(p)
	}
	f.of.mu.Unlock()
	err := f.File.Close()
	for _, file := range append(f.replaced, f.file.Load()) {
		if file != nil {
			err = errors.Join(err, file.Close())
		}
	}
	f.closed = true
	return err
}

// EachExtent calls do for the part of bytes [off, end) in each extent.
func EachExtent(off, end int64, do func(num uint32, at, stop int64) error) error {
	for off < end {
		num := off / extent.Bytes
		stop := min(end, (num+1)*extent.Bytes)
		if err := do(uint32(num), off, stop); err != nil {
			return err
		}
		off = stop
	}
	return nil
}

// SumsPath returns the path of an object's checksum file, which need not exist.
func (s *Store) SumsPath(id ID) string { return s.sums.path(id) }

// PagesInMemory returns the number of extents whose checksums are in memory.
func (s *Store) PagesInMemory() int {
	s.sums.mu.Lock()
	defer s.sums.mu.Unlock()
	return s.sums.clean.Len() + s.sums.dirty.Len()
}
