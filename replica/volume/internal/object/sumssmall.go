package object

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// SmallBytes is the largest size of a small object. Creating and syncing a checksum file for each
// would be slow. Their checksums, at most 64 bytes per object, are kept in memory. Each checkpoint
// saves them in one file, sums/small-<index, 16 hex digits>, in the same chunks as the checkpoint
// itself:
//
//	objects 4, each: id 8, blocks 1, checksums 4 each
//	the checkpoint's index 8, epoch 8, checksum files 4, each: id 8, length 8
//
// The second line describes the checksum files of the other objects (sumsfile.go). Releases up to 0.3.0 neither write
// nor read it.
//
// A checkpoint with a table file saves them there instead. A checkpoint of an older version has
// neither, which leaves them unknown.
const (
	SmallBytes  = 64 << 10
	smallBlocks = SmallBytes / disk.BlockBytes
)

// SmallPath returns the file with the checksums of small objects for a checkpoint.
func SmallPath(checkpoint uint64) string { return fmt.Sprintf("%s/small-%016x", SumsDir, checkpoint) }

func (s *sums) isSmall(id ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.small[id] != nil
}

func (s *sums) noSmall() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.small) == 0
}

// useSmall is use for an object whose checksums have no file. Called with mu held.
func (s *sums) useSmall(id ID, num uint32, do func(*[extent.Blocks]uint32) (changed bool)) {
	clear(s.page[:])
	if num == 0 {
		copy(s.page[:], s.small[id])
	}
	if !do(&s.page) || num > 0 {
		return // it reaches no further than its first extent
	}
	n := smallBlocks
	for n > 0 && s.page[n-1] == 0 {
		n--
	}
	if n == 0 {
		delete(s.small, id)
		return
	}
	s.small[id] = append(s.small[id][:0], s.page[:n]...)
}

// EncodeSmall encodes the checksums of small objects, and the lengths of the checksum files, for the
// checkpoint at index. They are sorted by object, so that a patch between two encodings is small.
func (s *Store) EncodeSmall(index uint64) []byte { return s.sums.encode(index) }

func (s *sums) encode(index uint64) []byte {
	s.mu.Lock()
	lengths := maps.Clone(s.lengths)
	ids := slices.AppendSeq(make([]ID, 0, len(s.small)), maps.Keys(s.small))
	s.mu.Unlock()
	slices.Sort(ids)
	b, count := make([]byte, 4, 4+len(ids)*16), uint32(0)
	for some := range slices.Chunk(ids, 1024) { // reads and writes wait for the lock
		s.mu.Lock()
		for _, id := range some {
			if sums := s.small[id]; sums != nil {
				b, count = append(wire.AppendU64(b, uint64(id)), byte(len(sums))), count+1
				for _, sum := range sums {
					b = wire.AppendU32(b, sum)
				}
			}
		}
		s.mu.Unlock()
	}
	binary.LittleEndian.PutUint32(b, count)
	maps.DeleteFunc(lengths, func(_ ID, length int64) bool { return length == 0 })
	b = wire.AppendU32(wire.AppendU64(wire.AppendU64(b, index), s.epoch), uint32(len(lengths)))
	for _, id := range slices.Sorted(maps.Keys(lengths)) {
		b = wire.AppendU64(wire.AppendU64(b, uint64(id)), uint64(lengths[id]))
	}
	return b
}

// loadSmall reads what EncodeSmall has stored for a checkpoint. If it cannot be read, the checksums of
// small objects are unknown.
func (s *sums) loadSmall(checkpoint SavedSums) {
	s.small, s.lengths = map[ID][]uint32{}, map[ID]int64{}
	d := wire.Decoder{Data: checkpoint.Small}
	for n := d.U32(); n > 0 && !d.Short; n-- {
		id, sums := ID(d.U64()), make([]uint32, d.U8())
		for i := range sums {
			sums[i] = d.U32()
		}
		if s.blocksOf(id) != nil && !d.Short { // an interrupted resync may have left others
			s.small[id] = sums
		}
	}
	index, epoch := d.U64(), d.U64()
	if d.Short {
		return
	}
	if !checkpoint.InTableFile && index != checkpoint.Index {
		clear(s.small) // it is the file of another checkpoint
		return
	}
	s.epoch = epoch
	for n := d.U32(); n > 0 && !d.Short; n-- {
		if id, length := ID(d.U64()), d.I64(); s.blocksOf(id) != nil && !d.Short {
			s.lengths[id] = length
		}
	}
}
