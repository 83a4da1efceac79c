package object

import (
	"errors"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// cloneBytes is the shortest run that is worth a reflink, which costs a transaction of the file system.
const cloneBytes = 256 << 10

// CopyRange is a run of blocks within one extent, to be copied to the same place of another object.
type CopyRange struct {
	To, From ID
	Offset   uint64   // bytes
	Sums     []uint32 // of the blocks on another replica
	// MayBeFreed says that a resync may have stored zeros in the source, for blocks that a later entry frees.
	MayBeFreed bool
}

// Copy copies a range. buf is memory for its blocks.
//
// A block of the source must match its own checksum, or without one that in r. Otherwise the target's block
// fails its checksum afterwards, and is recorded. The exception is a target that a replay finds copied already.
func (s *Store) Copy(r CopyRange, buf []byte) error {
	off, num, first := int64(r.Offset), uint32(r.Offset/extent.Bytes), uint(r.Offset%extent.Bytes/disk.BlockBytes)
	buf = buf[:len(r.Sums)*disk.BlockBytes]
	defer s.HoldWriteback()()
	sums, failing, err := s.readSource(r, buf)
	if err != nil {
		return err
	}
	target, err := s.Acquire(r.To, true)
	if err != nil {
		return err
	}
	defer s.Release(target)
	unchanged := failing.Count() == 0
	if err := target.File.keepCopied(buf, off, &sums, &failing); err != nil {
		return err
	}
	dirty := len(buf)
	err = target.File.write(buf, off, func() error {
		if unchanged && len(buf) >= cloneBytes && s.clone(target.File, r.From, off, int64(len(buf))) {
			dirty = 0
			return nil
		}
		_, err := target.File.File.WriteAt(buf, off)
		return err
	})
	for n := failing.Seek(first, true); n < extent.Blocks; n = failing.Seek(n+1, true) {
		target.File.SetSums(num, n, sums[n:n+1])
	}
	s.Wrote(target, r.Offset, uint64(dirty))
	return errors.Join(err, target.File.RecordBad(num, failing), s.Settle())
}

// readSource reads a range into buf. It returns the blocks that fail, with checksums by which they do.
func (s *Store) readSource(r CopyRange, buf []byte) (sums [extent.Blocks]uint32, failing extent.Bitmap, err error) {
	if _, _, err = s.ReadAt(r.From, buf, int64(r.Offset), false, nil); err != nil {
		return sums, failing, err
	}
	if sums, err = s.SumsOf(r.From, uint32(r.Offset/extent.Bytes)); err != nil {
		return sums, failing, err
	}
	for i, others := range r.Sums {
		n, block := uint(r.Offset%extent.Bytes/disk.BlockBytes)+uint(i), BlockOf(buf, uint(i))
		switch {
		case sums[n] != 0 && !Matches(block, sums[n]):
		case sums[n] != 0 && !r.MayBeFreed: // if the other replica differs, that may be the wrong one
			continue
		case others != CRCOf(block) && others != XXH3Of(block):
			sums[n] = others
		case r.MayBeFreed && IsZero(block):
			sums[n] = FailingSum(block)
		default:
			continue
		}
		failing.Add(n)
	}
	return sums, failing, nil
}

// SumsOf returns the checksums of an extent. A missing object has none.
func (s *Store) SumsOf(id ID, num uint32) (sums [extent.Blocks]uint32, err error) {
	o, err := s.Acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return sums, nil
	}
	if err != nil {
		return sums, err
	}
	defer s.Release(o)
	err = o.File.use(num, func(stored *[extent.Blocks]uint32) bool {
		sums = *stored
		return false
	})
	return sums, err
}

// keepCopied replaces the failing blocks of p, which belongs at off, with those that f has there, if their
// XXH3 is the checksum in sums. A CRC would also accept an older version.
func (f *File) keepCopied(p []byte, off int64, sums *[extent.Blocks]uint32, failing *extent.Bitmap) error {
	own := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(own)
	first := uint(off % extent.Bytes / disk.BlockBytes)
	for n := failing.Seek(first, true); n < extent.Blocks; n = failing.Seek(n+1, true) {
		if err := f.Block(own, off+int64(n-first)*disk.BlockBytes); err != nil {
			return err
		}
		if XXH3Of(own[:]) == sums[n] {
			copy(BlockOf(p, n-first), own[:])
			failing.Assign(n, n+1, false)
		}
	}
	return nil
}

// clone makes f share a range with the object from, if the file system can. After a failure, the
// caller's write replaces whatever was cloned, and meets any error of the disk too.
func (s *Store) clone(f *File, from ID, off, length int64) bool {
	source := s.acquireOpen(from)
	if source == nil {
		return false
	}
	defer s.Release(source)
	if f.HasOverflow() || source.File.HasOverflow() || source.File.punches.overlapping(uint64(off), uint64(off+length)) != nil {
		return false
	}
	cloner, can := f.OnDisk().(disk.Cloner)
	return can && cloner.CloneRange(source.File.OnDisk(), off, length) == nil
}
