package object

import (
	"errors"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// cloneBytes is the shortest run that is worth a reflink, which costs a transaction of the file system.
const cloneBytes = 256 << 10

// Copy copies blocks within one extent, from byte off on, to the same place of another object. sums are
// their checksums, and buf is memory for the blocks.
//
// Where the source does not match, the target's block fails its checksum afterwards, and is recorded.
// The target's own block may match and yet be an older version (HasOwnCRC). So it is kept only as a last
// resort: in a replay, which may have copied it before, and if no other replica could repair it.
func (s *Store) Copy(to, from ID, off uint64, sums []uint32, buf []byte) error {
	buf = buf[:len(sums)*disk.BlockBytes]
	if _, _, err := s.ReadAt(from, buf, int64(off), false, nil); err != nil {
		return err
	}
	target, err := s.Acquire(to, true)
	if err != nil {
		return err
	}
	defer s.Release(target)
	failing := mismatches(buf, off, sums)
	unchanged := failing.Count() == 0
	if !unchanged && !s.sums.hasPeers() && !s.sums.consistent() {
		if err := target.File.keepMatching(buf, off, sums); err != nil {
			return err
		}
		failing = mismatches(buf, off, sums)
	}
	dirty := len(buf)
	err = target.File.write(buf, int64(off), func() error {
		if unchanged && len(buf) >= cloneBytes && s.clone(target.File, from, int64(off), int64(len(buf))) {
			dirty = 0
			return nil
		}
		_, err := target.File.File.WriteAt(buf, int64(off))
		return err
	})
	if failing.Count() > 0 {
		target.File.SetSums(uint32(off/extent.Bytes), uint(off%extent.Bytes/disk.BlockBytes), sums)
		err = errors.Join(err, target.File.RecordBad(uint32(off/extent.Bytes), failing))
	}
	s.Wrote(target, off, uint64(dirty))
	return errors.Join(err, s.Settle())
}

// mismatches returns the blocks of p, which is at byte off of an object, that do not match sums.
func mismatches(p []byte, off uint64, sums []uint32) (blocks extent.Bitmap) {
	for i, sum := range sums {
		if SumOf(BlockOf(p, uint(i))) != sum {
			blocks.Add(uint(off%extent.Bytes/disk.BlockBytes) + uint(i))
		}
	}
	return blocks
}

// keepMatching replaces the blocks of p that do not match sums with those of f at off, if these do.
func (f *File) keepMatching(p []byte, off uint64, sums []uint32) error {
	own := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(own)
	for i, sum := range sums {
		block := BlockOf(p, uint(i))
		if SumOf(block) == sum {
			continue
		}
		if err := f.Block(own, int64(off)+int64(i)*disk.BlockBytes); err != nil {
			return err
		}
		if SumOf(own[:]) == sum {
			copy(block, own[:])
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
