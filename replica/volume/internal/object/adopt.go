package object

import (
	"errors"
	"io"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// This file sets checksums for bytes that did not arrive through a write.

// AdoptSums sets the checksums of bytes [off, end), which an indirect write has put into an object.
// sum returns the checksum of the nth of those blocks. The bytes are not read, because in a replay they
// may be newer, or gone.
func (s *Store) AdoptSums(id ID, off, end uint64, sum func(n uint64) uint32) error {
	o, err := s.Acquire(id, true)
	if err != nil {
		return err
	}
	defer s.Release(o)
	if !o.File.own.Load() {
		if err := o.File.outgrow(); err != nil {
			return err
		}
	}
	err = o.File.useBlocks(int64(off), int64(end), func(at int64, sums []uint32) bool {
		for i := range sums {
			sums[i] = sum((uint64(at)-off)/disk.BlockBytes + uint64(i))
		}
		return true
	})
	s.Wrote(o, off, 0)
	s.sums.forgetUnreadable(id, off, end)
	return errors.Join(err, s.sums.bound(), s.Settle())
}

// Keep is like WriteAt for bytes that the object already holds: it only sets their checksums.
func (f *File) Keep(p []byte, off int64) error {
	if err := f.finishPunches(uint64(off), uint64(off)+uint64(len(p))); err != nil {
		return err
	}
	return f.write(p, off, func() error { return nil })
}

// Confirm gives the allocated blocks of an extent that have no checksum the one in read.
func (f *File) Confirm(e *extent.Extent, read *[extent.Blocks]uint32) error {
	if e.End() > SmallBytes && !f.own.Load() {
		if err := f.outgrow(); err != nil {
			return err
		}
	}
	return errors.Join(f.use(e.Num, func(sums *[extent.Blocks]uint32) bool {
		for n := range sums {
			if sums[n] == 0 && e.Bits.Has(uint(n)) {
				sums[n] = read[n]
			}
		}
		return true
	}), f.of.bound())
}

// Cover makes the object at least end bytes long, without changing a checksum.
func (f *File) Cover(end int64) error {
	if n, err := f.ReadAt(make([]byte, 1), end-1); n > 0 || !errors.Is(err, io.EOF) {
		return err
	}
	if err := f.beforeGrowth(end); err != nil {
		return err
	}
	return f.File.Truncate(end)
}
