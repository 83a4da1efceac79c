package verify

import (
	"bytes"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file decides which content of an extent is correct. It does no I/O.
//
// Each block is decided on its own, so replicas that are damaged in different blocks still give a
// whole extent:
//
//  1. A copy that fails its checksum has no vote.
//  2. Copies without a checksum vote only if no copy passes. One whose replica has lost files of the
//     object (volume.Part.Suspect) cannot vote against one whose replica has not.
//  3. Zeros have no vote against data, if their replica has zeros in place of a whole block of the
//     other's data. Releases up to 0.3.0 gave valid checksums to the zeros of a lost file.
//  4. More than half of the remaining votes decide. One copy that passes is enough. Copies without a
//     checksum must confirm each other, or be all that is left of the volume.
//  5. If a resync has found the block disputed, one copy is not enough while a replica is missing.

const (
	extentBlocks = volume.ExtentBytes / disk.BlockBytes
	sectorBytes  = 512
)

// extentCopy is what one replica has of an extent.
type extentCopy struct {
	node uint64
	part volume.Part
	data []byte // the whole extent; nil if it cannot be read
}

type blockState int

const (
	failing blockState = iota
	unverified
	passing
)

func hasBit(set []byte, n int) bool { return n/8 < len(set) && set[n/8]&(1<<(n%8)) != 0 }

// state classifies block n. An older version tells only about the whole extent.
func (c *extentCopy) state(n int) blockState {
	p := &c.part
	detailed := p.Failed != nil || p.Unverified != nil
	switch {
	case c.data == nil, hasBit(p.Failed, n), !detailed && isDamaged(p):
		return failing
	case hasBit(p.Unverified, n), !detailed && p.Checksums != volume.SumsRight:
		return unverified
	}
	return passing
}

// isDamaged reports whether a replica knows that its copy is not whole.
func isDamaged(p *volume.Part) bool {
	return p.State != volume.PartRead || p.Checksums == volume.SumsWrong
}

func (c *extentCopy) block(n int) []byte { return blockOf(c.data, n) }

func blockOf(extent []byte, n int) []byte { return extent[n*disk.BlockBytes:][:disk.BlockBytes] }

func isZero(b []byte) bool { return len(bytes.TrimLeft(b, "\x00")) == 0 }

// vote returns the correct content of an extent. unknown has a bit for each block that it could not
// decide, and is nil if there is none. complete says that copies has all replicas of the volume.
func vote(copies []*extentCopy, complete bool) (correct, unknown []byte) {
	correct, unknown = make([]byte, volume.ExtentBytes), make([]byte, extentBlocks/8)
	for n := range extentBlocks {
		if copy(blockOf(correct, n), voteOnBlock(copies, n, complete)) == 0 {
			unknown[n/8] |= 1 << (n % 8)
		}
	}
	if isZero(unknown) {
		return correct, nil
	}
	return correct, unknown
}

func voteOnBlock(copies []*extentCopy, n int, complete bool) []byte {
	best := unverified
	for _, c := range copies {
		best = max(best, c.state(n))
	}
	candidates := filter(copies, func(c *extentCopy) bool { return c.state(n) == best })
	voters := filter(candidates, func(c *extentCopy) bool {
		return !slices.ContainsFunc(candidates, func(other *extentCopy) bool {
			outranked := best == unverified && c.part.Suspect && !other.part.Suspect
			return outranked && !bytes.Equal(c.block(n), other.block(n)) || c.isErasedFrom(other, n)
		})
	})
	isWithheld := func(c *extentCopy) bool {
		return c.data != nil && c.state(n) == failing && volume.IsWithheld(c.block(n))
	}
	if len(voters) == 1 && !complete && slices.ContainsFunc(copies, isWithheld) {
		return nil
	}
	for _, c := range voters {
		same := filter(voters, func(other *extentCopy) bool { return bytes.Equal(c.block(n), other.block(n)) })
		if 2*len(same) <= len(voters) {
			continue
		}
		trusted := slices.ContainsFunc(same, func(c *extentCopy) bool { return !c.part.Suspect })
		if best == passing || len(same) > 1 && (trusted || complete) || trusted && complete {
			return c.block(n)
		}
	}
	return nil
}

// isErasedFrom reports whether block n is the other copy's block with sectors turned to zeros, in an
// extent that has lost at least one whole block in that way.
func (c *extentCopy) isErasedFrom(other *extentCopy, n int) bool {
	own, theirs := c.block(n), other.block(n)
	if bytes.Equal(own, theirs) {
		return false
	}
	for at := 0; at < disk.BlockBytes; at += sectorBytes {
		if sector := own[at:][:sectorBytes]; !isZero(sector) && !bytes.Equal(sector, theirs[at:][:sectorBytes]) {
			return false
		}
	}
	for i := range extentBlocks {
		if m := (n + i) % extentBlocks; other.state(m) != failing && !isZero(other.block(m)) && isZero(c.block(m)) {
			return true
		}
	}
	return false
}

// mayHoldData reports whether a repair would replace bytes of this copy that could be the right
// ones: they are not zeros, and no checksum says that they are damaged. Unknown blocks stay as they are.
func (c *extentCopy) mayHoldData(correct, unknown []byte) bool {
	for n := range extentBlocks {
		if c.state(n) != failing && !hasBit(unknown, n) && !bytes.Equal(c.block(n), blockOf(correct, n)) && !isZero(c.block(n)) {
			return true
		}
	}
	return false
}

func filter(copies []*extentCopy, keep func(*extentCopy) bool) []*extentCopy {
	return slices.DeleteFunc(slices.Clone(copies), func(c *extentCopy) bool { return !keep(c) })
}
