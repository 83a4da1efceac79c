package volume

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
//	failing     it does not; or it has none, and the object has lost it (lost.go)
//	unverified  it has no checksum
//
// A block is unverified if a version without checksums wrote it, if its checksum was lost, or if
// replay wrote a part of it and could not tell whether the rest was intact. Only Confirm and Repair
// give such a block a checksum, after a comparison with the other replicas.

// check returns a *BadBlock for the first failing block of p, which was read from off on. Without
// one, it does so for the first unverified block that may not be served. holes are the ranges of p
// that the table does not have, in order. A block that p has a part of is read again, whole, and p
// gets its part from there.
func (f *summedFile) check(p []byte, off int64, holes []Run) error {
	var unverified error
	err := eachExtent(off, off+int64(len(p)), func(num uint32, at, stop int64) error {
		var want [extent.Blocks]uint32
		from, to := at%ExtentBytes/disk.BlockBytes, (stop-1)%ExtentBytes/disk.BlockBytes+1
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
			case want[i] != 0:
				if good, err := f.isRead(p[at-off:next-off], at, want[i]); err != nil {
					return err
				} else if !good {
					return f.of.badBlock(f.id, at, wrongChecksum)
				}
			case f.of.lost.suspects(f.id, at):
				return f.of.badBlock(f.id, at, lostChecksum)
			case unverified == nil && f.of.needsConfirming(f.id, num):
				unverified = f.of.badBlock(f.id, at, noChecksum)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return unverified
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

// extentCheck is the state of some blocks of one extent.
type extentCheck struct {
	sums               [extent.Blocks]uint32 // as stored; 0: none
	failed, unverified extent.Bitmap
	suspect            bool // the object is suspect at one of the unverified blocks
}

// checkExtent classifies the given blocks of an extent. data has the extent, with zeros where the
// object has none. isPresent reports whether the object reaches a block.
func (s *objects) checkExtent(id ObjectID, num uint32, data []byte, blocks extent.Bitmap, isPresent func(n uint) bool) (c extentCheck, err error) {
	o, err := s.acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return extentCheck{failed: blocks}, nil
	}
	if err != nil {
		return c, err
	}
	defer s.release(o)
	err = o.file.use(num, func(sums *[extent.Blocks]uint32) bool {
		c.sums = *sums
		return false
	})
	for n := blocks.Seek(0, true); n < extent.Blocks && err == nil; n = blocks.Seek(n+1, true) {
		block := blockOf(data, n)
		suspect := c.sums[n] == 0 && s.sums.lost.suspects(id, int64(num)*ExtentBytes+int64(n)*disk.BlockBytes)
		switch {
		case !isPresent(n), c.sums[n] != 0 && c.sums[n] != sumOf(block), suspect && zero(block):
			c.failed.Add(n)
		case c.sums[n] == 0:
			c.unverified.Add(n)
			c.suspect = c.suspect || suspect
		}
	}
	return c, err
}

// failingSum returns a checksum that a block does not have.
func failingSum(block []byte) uint32 { return max(sumOf(block)^1<<31, 1) }

// maxTolerated bounds toleratedExtents. A read that has lost its extent's place asks for it again.
const maxTolerated = 4096

// toleratedExtents are those whose unverified blocks are served, until the next checkpoint.
type toleratedExtents struct {
	mu  sync.Mutex
	set map[extentOf]struct{}
}

func (t *toleratedExtents) clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.set = nil
}

// needsConfirming reports whether an extent's unverified blocks have to be compared with another
// replica before they are served.
func (s *sums) needsConfirming(id ObjectID, num uint32) bool {
	s.tolerated.mu.Lock()
	_, tolerated := s.tolerated.set[extentOf{id, num}]
	s.tolerated.mu.Unlock()
	return !tolerated && s.hasPeers()
}

// tolerate lets reads return the unverified blocks of the extent at byte off, until the next checkpoint.
func (s *objects) tolerate(id ObjectID, off uint64) {
	t := &s.sums.tolerated
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.set == nil || len(t.set) == maxTolerated {
		t.set = map[extentOf]struct{}{}
	}
	t.set[extentOf{id, uint32(off / ExtentBytes)}] = struct{}{}
}

// needsConfirming reports whether an extent's unverified blocks must be confirmed before they are served.
func (s *objects) needsConfirming(id ObjectID, num uint32) bool {
	return s.sums.needsConfirming(id, num)
}

// badBlock returns the error for the block at byte off of an object.
func (s *objects) badBlock(id ObjectID, off int64, cause blockFault) *BadBlock {
	return s.sums.badBlock(id, off, cause)
}

// BadBlock is the error of a read that met a block which this replica cannot vouch for. The replica is not broken by it;
// nothing of what was read is given out. RepairBlock or a Repair entry brings the right bytes.
type BadBlock struct {
	File   FileID
	Offset uint64 // bytes, a multiple of the block size
	object string
	cause  blockFault
}

// blockFault says why a block is bad.
type blockFault uint8

const (
	wrongChecksum blockFault = iota
	lostData                 // the object is missing, or ends before the block
	lostChecksum             // the block has none, and its object is suspect (lost.go)
	noChecksum
)

func (s *sums) badBlock(id ObjectID, off int64, cause blockFault) *BadBlock {
	return &BadBlock{File: id, Offset: uint64(off - off%disk.BlockBytes), object: s.fs.Path(objectPath(id)), cause: cause}
}

func (b *BadBlock) Error() string {
	return fmt.Sprintf("object %s at byte %d %s", b.object, b.Offset, [...]string{
		wrongChecksum: "is not what was written there: its checksum is wrong",
		lostData:      "is missing or lacks bytes that were written: somebody changed the volume's directory, or its disk lost data",
		lostChecksum:  "cannot be checked: the object or its checksum file was removed, cut short or replaced by an older copy",
		noChecksum:    "has no checksum, and no other replica has confirmed it",
	}[b.cause])
}

// Unverified reports that the block only lacks a checksum, and that nothing is known to be damaged.
func (b *BadBlock) Unverified() bool { return b.cause == noChecksum }

// anySummed reports whether a block in bytes [off, end) of an object has a checksum.
func (s *objects) anySummed(id ObjectID, off, end uint64) (summed bool, err error) {
	o, err := s.acquire(id, false)
	if err != nil {
		return false, err
	}
	defer s.release(o)
	err = o.file.useBlocks(int64(off), int64(end), func(_ int64, sums []uint32) bool {
		summed = summed || slices.Max(sums) != 0
		return false
	})
	return summed, err
}

// allSummed reports whether these blocks of an extent have a checksum.
func (s *objects) allSummed(id ObjectID, num uint32, which extent.Bitmap) (known bool, err error) {
	o, err := s.acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // removed meanwhile
	}
	if err != nil {
		return false, err
	}
	defer s.release(o)
	known = true
	err = o.file.use(num, func(sums *[extent.Blocks]uint32) bool {
		for i, sum := range sums {
			known = known && (sum != 0 || !which.Has(uint(i)))
		}
		return false
	})
	return known, err
}

// blockOf returns block n of an extent's data.
func blockOf(data []byte, n uint) []byte { return data[n*disk.BlockBytes:][:disk.BlockBytes] }

// zero reports whether p is all zeros. Ordinary data ends it within a few bytes.
func zero(p []byte) bool {
	return p[0] == 0 && p[len(p)-1] == 0 && bytes.Equal(p[:len(p)-1], p[1:])
}
