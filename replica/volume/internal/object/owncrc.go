package object

import (
	"encoding/binary"

	"trinas/replica/volume/internal/wire"
)

// HasOwnCRC reports whether a block has bytes that begin at a sector and are followed by their CRC-32C,
// plain or inverted. Any version of those bytes gives the block the same checksum. PostgreSQL's pg_control
// and ext4's superblock are such blocks. It is too slow for a path that all blocks take.
func HasOwnCRC(block []byte) bool {
	const sectorBytes, crcBytes = 512, 4
	for start := 0; start < len(block); start += sectorBytes {
		var crc uint32
		for at := start + 1; at+crcBytes <= len(block); at++ {
			crc = wire.CRC(crc, block[at-1:at])
			if stored := binary.LittleEndian.Uint32(block[at:]); stored == crc || stored == ^crc {
				return true
			}
		}
	}
	return false
}
