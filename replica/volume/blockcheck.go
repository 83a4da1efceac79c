package volume

import (
	"errors"
	"io/fs"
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
	set map[blockAt]struct{}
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
	_, tolerated := s.tolerated.set[blockAt{id, uint64(num) * ExtentBytes}]
	s.tolerated.mu.Unlock()
	return !tolerated && s.hasPeers()
}

// Tolerate lets reads return the unverified blocks of the extent at byte off for a while, because
// no other replica is available to confirm them. The blocks get no checksums. Those of a suspect
// object are still refused.
func (v *Volume) Tolerate(id ObjectID, off uint64) {
	t := &v.objects.sums.tolerated
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.set == nil || len(t.set) == maxTolerated {
		t.set = map[blockAt]struct{}{}
	}
	t.set[blockAt{id, off - off%ExtentBytes}] = struct{}{}
}
