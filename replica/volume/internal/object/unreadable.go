package object

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"slices"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// This file turns an unreadable sector into a failing block. Every read of an object passes through
// it. A read that the disk refuses is repeated block by block, and the blocks that still cannot be
// read are returned as Filler. They then fail their checksums, like any other damaged block, and are
// repaired in the same way. Writing a whole block makes a disk replace the sector.
//
// An error of a disk that reads nothing at all is returned as it is.

// Filler stands for a block whose bytes are unknown. It must not be modified. Unlike zeros, it is
// recognised without a checksum, even after a part of it was overwritten.
var Filler = func() []byte {
	unit := sha256.Sum256([]byte("trinas: the bytes of this block are unknown"))
	return bytes.Repeat(unit[:fillerUnit], disk.BlockBytes/fillerUnit)
}()

const fillerUnit = 16

// HasFiller reports whether any part of a block is Filler.
func HasFiller(block []byte) bool {
	for unit := range slices.Chunk(block, fillerUnit) {
		if unit[0] == Filler[0] && bytes.Equal(unit, Filler[:fillerUnit]) {
			return true
		}
	}
	return false
}

const (
	// retryUnreadable is how long a block counts as unreadable before the disk is asked again. A hard
	// disk needs seconds to give up on a sector, and a repair reads it several times while Apply waits.
	retryUnreadable = time.Minute
	// slowRetryFactor times the duration of the failed read is added to that. A verification leaves out a replica
	// that stalls, so it can repair a slow sector only in a later pass, which must not wait for the sector again.
	slowRetryFactor = 20
	// maxUnreadable bounds the unreadable blocks that are remembered. A forgotten one is read again.
	maxUnreadable = 1 << 14
)

// ReadPieceBytes is read directly at a time. ext4 holds the file's lock meanwhile, for which writers
// to the same file wait.
const ReadPieceBytes = 256 << 10

type readFunc func(p []byte, off int64) (int, error)

// readAround is like read, but gives Filler for unreadable blocks. readDirect reads whole aligned blocks.
func (s *sums) readAround(id ID, p []byte, off int64, read, readDirect readFunc) (int, error) {
	end := off + int64(len(p))
	if s.narrowing.Load().overlaps(id, off, end) {
		return s.readBlocks(id, p, off, readDirect)
	}
	if known := s.unreadable.within(id, uint64(off-off%disk.BlockBytes), extent.BlocksOf(uint64(end))*disk.BlockBytes); len(known) > 0 {
		return s.readBetween(id, p, off, known, readDirect)
	}
	n, err := read(p, off)
	if !disk.IsUnreadable(err) {
		return n, err
	}
	failed := &failedRead{id, off, end}
	s.narrowing.Store(failed)
	defer s.narrowing.CompareAndSwap(failed, nil)
	if !s.diskWorks() {
		return n, err
	}
	return s.readBlocks(id, p, off, readDirect)
}

// readBetween reads each of the known blocks alone, and each run between them at once. Block by block, an extent
// takes a busy hard disk seconds, and a resync's request would never end in time.
func (s *sums) readBetween(id ID, p []byte, off int64, known []uint64, readDirect readFunc) (n int, err error) {
	slices.Sort(known)
	for n < len(p) && err == nil {
		at, got := off+int64(n), 0
		if len(known) > 0 && int64(known[0]) <= at {
			got, err = s.readBlocks(id, p[n:min(len(p), int(int64(known[0])+disk.BlockBytes-off))], at, readDirect)
			known = known[1:]
		} else if len(known) > 0 {
			got, err = s.readRun(id, p[n:int64(known[0])-off], at, readDirect)
		} else {
			got, err = s.readRun(id, p[n:], at, readDirect)
		}
		n += got
	}
	return n, err
}

// readRun reads bytes of which no block is known to be unreadable.
func (s *sums) readRun(id ID, p []byte, off int64, readDirect readFunc) (int, error) {
	skip := int(off % disk.BlockBytes)
	b := disk.AlignedBytes(int(extent.BlocksOf(uint64(skip+len(p)))) * disk.BlockBytes)
	got, err := readDirect(b, off-int64(skip))
	if disk.IsUnreadable(err) {
		return s.readBlocks(id, p, off, readDirect)
	}
	n := copy(p, b[min(skip, got):got])
	if n == len(p) {
		return n, nil
	}
	return n, cmp.Or(err, io.EOF)
}

// failedRead is a read whose unreadable blocks are not known yet. Other reads of its bytes go block by block too.
// Each would otherwise hold the disk up for seconds, between two of the blocks that the first one reads.
type failedRead struct {
	id       ID
	off, end int64
}

func (r *failedRead) overlaps(id ID, off, end int64) bool {
	return r != nil && r.id == id && r.off < end && off < r.end
}

func (s *sums) isUnreadable(id ID, off uint64) bool {
	failed, _ := s.unreadable.get(id, off)
	return time.Since(failed) < retryUnreadable
}

// recordBytes is how much one bad sector may cost: ZFS loses a whole record. Adjacent unreadable blocks
// within it count as one error of the disk.
const recordBytes = 128 << 10

// readBlocks reads block by block.
func (s *sums) readBlocks(id ID, p []byte, off int64, readBlock readFunc) (n int, err error) {
	b := disk.AlignedBytes(disk.BlockBytes)
	for at := off - off%disk.BlockBytes; n < len(p); at += disk.BlockBytes {
		got, isNew, err := s.tryBlock(id, b, at, readBlock)
		if err != nil && !errors.Is(err, io.EOF) {
			return n, err
		}
		if isNew != nil && (at%recordBytes == 0 || !s.isUnreadable(id, uint64(at-disk.BlockBytes))) {
			s.readFailed(isNew)
		}
		skip := int(max(off-at, 0))
		if n += copy(p[n:], b[min(skip, got):got]); got < disk.BlockBytes && n < len(p) {
			return n, io.EOF
		}
	}
	return n, nil
}

// tryBlock reads the block at off into b, or fills b with Filler. isNew is the disk's error, if the
// block was not known to be unreadable.
func (s *sums) tryBlock(id ID, b []byte, off int64, readBlock readFunc) (got int, isNew, err error) {
	at := uint64(off)
	if s.isUnreadable(id, at) {
		return copy(b, Filler), nil, nil
	}
	if s.unreadable.len() >= maxUnreadable {
		s.unreadable.clear()
	}
	// The block is entered before the read. A write that repairs it meanwhile removes it, and so keeps
	// the outdated result from being remembered.
	s.unreadable.update(id, at, func(failed time.Time, _ bool) (time.Time, bool) { return failed, true })
	began := time.Now()
	got, err = readBlock(b, off)
	extra := slowRetryFactor * time.Since(began)
	bad := disk.IsUnreadable(err) && s.diskWorks()
	s.unreadable.update(id, at, func(failed time.Time, has bool) (time.Time, bool) {
		if bad && failed.IsZero() {
			isNew = err
		}
		return time.Now().Add(extra), bad && has
	})
	if bad {
		return copy(b, Filler), isNew, nil
	}
	return got, nil, err
}

// readBlock reads past the page cache if it can. Read-ahead would meet the bad sector again and again,
// and a large folio fails as a whole.
func (f *File) readBlock(b []byte, off int64) (int, error) {
	if f.HasOverflow() {
		return f.File.ReadAt(b, off)
	}
	return f.OnDisk().ReadStored(b, off)
}

// ReadStored fills p with an object's bytes as the disk has them, with zeros where it has none. got
// is where the object ends. The object is opened by name, as after a restart, because an open one may
// have lost its name. p and off are aligned.
func (s *Store) ReadStored(id ID, p []byte, off int64) (got int, err error) {
	defer func() { clear(p[got:]) }()
	file, err := s.fs.Open(Path(id), disk.ReadOnly)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer file.Close()
	for got < len(p) {
		n, err := s.sums.readAround(id, p[got:min(got+ReadPieceBytes, len(p))], off+int64(got), file.ReadStored, file.ReadStored)
		if got += n; errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return got, err
		}
	}
	return got, nil
}

// blockToChange reads the block that off is in, before a part of it is changed. An unreadable block is
// overwritten first, because the file system would fail to read the rest of it.
func (f *File) blockToChange(b *[disk.BlockBytes]byte, off int64) error {
	if err := f.Block(b, off); err != nil || !f.of.isUnreadable(f.id, uint64(off)) {
		return err
	}
	if _, err := f.overwriteUnreadable(off, off+1); err != nil {
		return err
	}
	return f.Block(b, off)
}

// writeOverUnreadable calls do, which writes bytes [off, end). ZFS reads a whole record to write a part
// of it. So if do fails beside unreadable blocks, it overwrites those and tries again.
func (f *File) writeOverUnreadable(off, end int64, do func() error) error {
	failure := do()
	if !disk.IsUnreadable(failure) {
		return failure
	}
	if found, err := f.overwriteUnreadable(off, end); err != nil || !found {
		return failure
	}
	return do()
}

// overwriteUnreadable writes Filler over the unreadable blocks of the extents that bytes [off, end) touch,
// each run at once, and records them. They keep their checksums, by which a repair finds their bytes.
func (f *File) overwriteUnreadable(off, end int64) (found bool, err error) {
	buf, blocks := make([]byte, extent.Bytes), f.of.blocksOf(f.id)
	err = EachExtent(off, end, func(num uint32, _, _ int64) error {
		start := uint64(num) * extent.Bytes
		if _, err := f.ReadAt(buf, int64(start)); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		var unreadable, allocated extent.Bitmap
		for n := range uint(extent.Blocks) {
			switch at := start + uint64(n)*disk.BlockBytes; {
			case !f.of.isUnreadable(f.id, at):
				continue
			case blocks != nil && blocks.Allocated(at/disk.BlockBytes):
				allocated.Add(n)
			default:
				clear(BlockOf(buf, n))
			}
			found = true
			unreadable.Add(n)
		}
		err := unreadable.Runs(func(from, n uint64, member bool) (err error) {
			if member {
				_, err = f.File.WriteAt(buf[from:from+n], int64(start+from))
				f.of.forgetUnreadable(f.id, start+from, start+from+n)
			}
			return err
		})
		return errors.Join(err, f.RecordBad(num, allocated))
	})
	return found, err
}

func (s *sums) forgetUnreadable(id ID, off, end uint64) {
	for _, at := range s.unreadable.within(id, off, end) {
		s.unreadable.remove(id, at)
	}
}

// replaced is called after the whole blocks in bytes [off, end) of an object were written or freed,
// which ends any damage there.
func (s *sums) replaced(id ID, off, end uint64) error {
	s.forgetUnreadable(id, off, end)
	return s.forgetBad(id, s.bad.within(id, off, end))
}
