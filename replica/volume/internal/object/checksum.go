package object

import (
	"trinas/replica/disk"
	"trinas/replica/internal/datahash"
	"trinas/replica/volume/internal/wire"
)

// A block's checksum is the low half of its XXH3, or its CRC-32C. It is never 0, which stands for none.
//
// A CRC does not tell versions apart: if bytes are followed by their own CRC-32C, all their versions give
// a block the same one. It remains for the releases up to 0.5.0, which know no other kind. Nothing records
// the kind of a stored checksum, so a block passes if it matches in either way.

// ZeroBlock is a block of zeros. It must not be modified.
var ZeroBlock [disk.BlockBytes]byte

// XXH3Of returns the XXH3 checksum of a block. A short block is padded with zeros.
func XXH3Of(block []byte) uint32 {
	if len(block) < disk.BlockBytes {
		padded := blockBuffers.Get().(*[disk.BlockBytes]byte)
		defer blockBuffers.Put(padded)
		clear(padded[copy(padded[:], block):])
		block = padded[:]
	}
	return shortHash(datahash.XXH3(block))
}

func shortHash(hash uint64) uint32 { return max(uint32(hash), 1) }

// CRCOf returns the CRC-32C checksum of a block. A short block is padded with zeros.
func CRCOf(block []byte) uint32 {
	crc := wire.CRC(0, block)
	if len(block) < disk.BlockBytes {
		crc = wire.CRC(crc, ZeroBlock[len(block):])
	}
	return max(crc, 1)
}

// Matches reports whether a block has that checksum, of either kind.
func Matches(block []byte, sum uint32) bool {
	return sum != 0 && (sum == XXH3Of(block) || sum == CRCOf(block))
}

// FailingSum returns a checksum that a block does not match.
func FailingSum(block []byte) uint32 {
	sum := max(CRCOf(block)^1<<31, 1)
	for Matches(block, sum) {
		sum = max(sum+1, 1)
	}
	return sum
}

// SetXXH3 chooses the kind of all checksums that are computed from now on.
func (s *Store) SetXXH3(on bool) { s.sums.xxh3.Store(on) }

// UsesXXH3 returns the value of SetXXH3.
func (s *Store) UsesXXH3() bool { return s.sums.xxh3.Load() }

// SumOf returns the checksum to store for a block.
func (s *Store) SumOf(block []byte) uint32 { return s.sums.sumOf(block) }

func (s *sums) sumOf(block []byte) uint32 {
	if s.xxh3.Load() {
		return XXH3Of(block)
	}
	return CRCOf(block)
}
