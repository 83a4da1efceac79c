package object

import (
	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// EachDiffering calls do for those of the given blocks of an extent that pass their own checksums, and do not match
// another replica's. One of the two is then wrong, and only a vote can tell which. confirmed reports that all blocks match.
//
// It reads a block only if the checksums are unequal, which they also are if their kinds differ.
func (s *Store) EachDiffering(id ID, num uint32, blocks extent.Bitmap, others *[extent.Blocks]uint32,
	do func(n uint, own []byte)) (confirmed bool, err error) {
	sums, err := s.SumsOf(id, num)
	if err != nil {
		return false, err
	}
	block := blockBuffers.Get().(*[disk.BlockBytes]byte)
	defer blockBuffers.Put(block)
	confirmed = true
	for n := blocks.Seek(0, true); n < extent.Blocks; n = blocks.Seek(n+1, true) {
		if sums[n] == 0 || others[n] == 0 {
			confirmed = false
			continue
		}
		if sums[n] == others[n] {
			continue
		}
		if _, _, err := s.ReadAt(id, block[:], int64(num)*extent.Bytes+int64(n)*disk.BlockBytes, false, nil); err != nil {
			return false, err
		}
		if Matches(block[:], others[n]) {
			continue
		}
		if confirmed = false; Matches(block[:], sums[n]) {
			do(n, block[:])
		}
	}
	return confirmed, nil
}
