package object

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// This file compares blocks with their checksums. Only blocks that the table has are compared, and
// each of them is in one of three states:
//
//	passing     it matches its checksum
//	failing     it does not; or it has none, and is unreadable (unreadable.go), has failed before
//	            (badblocks.go), or the object has lost it (lost.go)
//	unverified  it has no checksum
//
// A block is unverified if a version without checksums wrote it, if its checksum was lost, or if
// replay wrote a part of it and could not tell whether the rest was intact. Only Confirm and Repair
// give such a block a checksum, after a comparison with the other replicas.

// check returns a *BadBlock for the first failing block of p, which was read from off on. Without
// one, it does so for the first unverified block that may not be served. holes are the ranges of p
// that the table does not have, in order. A block that p has a part of is read again, whole, and p
// gets its part from there.
func (f *File) check(p []byte, off int64, holes []extent.Run) error {
	var unverified error
	err := EachExtent(off, off+int64(len(p)), func(num uint32, at, stop int64) error {
		var want [extent.Blocks]uint32
		from, to := at%extent.Bytes/disk.BlockBytes, (stop-1)%extent.Bytes/disk.BlockBytes+1
		if err := f.use(num, func(sums *[extent.Blocks]uint32) bool {
			copy(want[:], sums[from:to])
			return false
		}); err != nil {
			return err
		}
		for i, next := 0, at; at < stop; i, at = i+1, next {
			next = min(stop, (at/disk.BlockBytes+1)*disk.BlockBytes)
			for len(holes) > 0 && holes[0].End <= uint64(at) {
				holes = holes[1:]
			}
			switch {
			case len(holes) > 0 && holes[0].Offset <= uint64(at):
			case want[i] == 0 && f.of.lost.suspects(f.id, at):
				return f.of.badBlock(f.id, at, LostChecksum)
			default:
				if err := f.checkBlock(p[at-off:next-off], at, want[i]); err != nil {
					return err
				}
				if want[i] == 0 && unverified == nil && f.of.needsConfirming(f.id, num) {
					unverified = f.of.badBlock(f.id, at, NoChecksum)
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return unverified
}

// checkBlock returns a *BadBlock if the block at off fails. p is that block, or a part of it. sum is
// its checksum, or 0.
func (f *File) checkBlock(p []byte, off int64, sum uint32) error {
	if off%disk.BlockBytes == 0 && Matches(p, sum) { // p may be all of a file's last block
		return nil
	}
	block := p
	if len(p) < disk.BlockBytes {
		b := blockBuffers.Get().(*[disk.BlockBytes]byte)
		defer blockBuffers.Put(b)
		if err := f.Block(b, off); err != nil {
			return err
		}
		block = b[:]
		if copy(p, block[off%disk.BlockBytes:]); Matches(block, sum) {
			return nil
		}
	}
	switch {
	case HasFiller(block):
		return f.of.badBlock(f.id, off, Unreadable)
	case sum != 0, f.of.isBad(f.id, off):
		return f.of.badBlock(f.id, off, WrongChecksum)
	}
	return nil
}

// ExtentCheck is the state of some blocks of one extent.
type ExtentCheck struct {
	Sums               [extent.Blocks]uint32 // as stored; 0: none
	Failed, Unverified extent.Bitmap
	Suspect            bool // the object is suspect at one of the unverified blocks
}

// CheckExtent classifies the given blocks of an extent. data has the extent, with zeros where the
// object has none. isPresent reports whether the object reaches a block.
func (s *Store) CheckExtent(id ID, num uint32, data []byte, blocks extent.Bitmap, isPresent func(n uint) bool) (c ExtentCheck, err error) {
	o, err := s.Acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return ExtentCheck{Failed: blocks}, nil
	}
	if err != nil {
		return c, err
	}
	defer s.Release(o)
	err = o.File.use(num, func(sums *[extent.Blocks]uint32) bool {
		c.Sums = *sums
		return false
	})
	for n := blocks.Seek(0, true); n < extent.Blocks && err == nil; n = blocks.Seek(n+1, true) {
		block, off := BlockOf(data, n), int64(num)*extent.Bytes+int64(n)*disk.BlockBytes
		suspect := c.Sums[n] == 0 && s.sums.lost.suspects(id, off)
		switch {
		case !isPresent(n), c.Sums[n] != 0 && !Matches(block, c.Sums[n]), suspect && IsZero(block),
			c.Sums[n] == 0 && (HasFiller(block) || s.sums.isBad(id, off)):
			c.Failed.Add(n)
		case c.Sums[n] == 0:
			c.Unverified.Add(n)
			c.Suspect = c.Suspect || suspect
		}
	}
	return c, err
}

// maxTolerated bounds toleratedExtents. A read that has lost its extent's place asks for it again.
const maxTolerated = 4096

// toleratedExtents are those whose unverified blocks are served, until the next checkpoint.
type toleratedExtents struct {
	mu  sync.Mutex
	set map[extentOf]struct{}
}

// EndTolerance undoes all calls of Tolerate.
func (s *Store) EndTolerance() {
	t := &s.sums.tolerated
	t.mu.Lock()
	defer t.mu.Unlock()
	t.set = nil
}

// NeedsConfirming reports whether an extent's unverified blocks have to be compared with another
// replica before they are served.
func (s *sums) needsConfirming(id ID, num uint32) bool {
	s.tolerated.mu.Lock()
	_, tolerated := s.tolerated.set[extentOf{id, num}]
	s.tolerated.mu.Unlock()
	return !tolerated && s.hasPeers()
}

// Tolerate lets reads return the unverified blocks of the extent at byte off, until the next checkpoint.
func (s *Store) Tolerate(id ID, off uint64) {
	t := &s.sums.tolerated
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.set == nil || len(t.set) == maxTolerated {
		t.set = map[extentOf]struct{}{}
	}
	t.set[extentOf{id, uint32(off / extent.Bytes)}] = struct{}{}
}

// NeedsConfirming reports whether an extent's unverified blocks must be confirmed before they are served.
func (s *Store) NeedsConfirming(id ID, num uint32) bool {
	return s.sums.needsConfirming(id, num)
}

// BadBlock returns the error for the block at byte off of an object.
func (s *Store) BadBlock(id ID, off int64, cause Fault) *BadBlock {
	return s.sums.badBlock(id, off, cause)
}

// BadBlock is the error of a read that met a block which this replica cannot vouch for. The read
// returns no data, and the replica stays in service.
type BadBlock struct {
	File   ID
	Offset uint64 // bytes, a multiple of the block size
	object string
	cause  Fault
}

// Fault says why a block is bad.
type Fault uint8

const (
	WrongChecksum Fault = iota
	LostData            // the object is missing, or ends before the block
	LostChecksum        // the block has none, and its object is suspect (lost.go)
	NoChecksum
	Unreadable // the disk cannot read it, or could not when it was copied
)

func (s *sums) badBlock(id ID, off int64, cause Fault) *BadBlock {
	return &BadBlock{File: id, Offset: uint64(off - off%disk.BlockBytes), object: s.fs.Path(Path(id)), cause: cause}
}

func (b *BadBlock) Error() string {
	return fmt.Sprintf("object %s at byte %d %s", b.object, b.Offset, [...]string{
		WrongChecksum: "is not what was written there: its checksum is wrong",
		LostData:      "is missing or lacks bytes that were written: somebody changed the volume's directory, or its disk lost data",
		LostChecksum:  "cannot be checked: the object or its checksum file was removed, cut short or replaced by an older copy",
		NoChecksum:    "has no checksum, and no other replica has confirmed it",
		Unreadable:    "is unreadable, or was when it was copied to this replica",
	}[b.cause])
}

// Unverified reports that the block only lacks a checksum, and that nothing is known to be damaged.
func (b *BadBlock) Unverified() bool { return b.cause == NoChecksum }

// AnySummed reports whether a block in bytes [off, end) of an object has a checksum.
func (s *Store) AnySummed(id ID, off, end uint64) (summed bool, err error) {
	o, err := s.Acquire(id, false)
	if err != nil {
		return false, err
	}
	defer s.Release(o)
	err = o.File.useBlocks(int64(off), int64(end), func(_ int64, sums []uint32) bool {
		summed = summed || slices.Max(sums) != 0
		return false
	})
	return summed, err
}

// AllSummed reports whether these blocks of an extent have a checksum.
func (s *Store) AllSummed(id ID, num uint32, which extent.Bitmap) (known bool, err error) {
	o, err := s.Acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // removed meanwhile
	}
	if err != nil {
		return false, err
	}
	defer s.Release(o)
	known = true
	err = o.File.use(num, func(sums *[extent.Blocks]uint32) bool {
		for i, sum := range sums {
			known = known && (sum != 0 || !which.Has(uint(i)))
		}
		return false
	})
	return known, err
}

// BlockOf returns block n of an extent's data.
func BlockOf(data []byte, n uint) []byte { return data[n*disk.BlockBytes:][:disk.BlockBytes] }

// IsZero reports whether p is all zeros. Ordinary data ends it within a few bytes.
func IsZero(p []byte) bool {
	return p[0] == 0 && p[len(p)-1] == 0 && bytes.Equal(p[:len(p)-1], p[1:])
}
