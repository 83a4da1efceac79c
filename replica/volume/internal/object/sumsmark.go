package object

import (
	"encoding/binary"
	"errors"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// A version without checksums changes objects, and leaves their old checksums behind. So checksums
// belong to checkpoints. The file sums/valid names the last checkpoint and the next one, and is
// durable before the next one is. If a volume is opened from any other checkpoint, a new epoch
// begins, whose directory is empty. A checkpoint of this version also records its epoch
// (sumssmall.go), so it does not depend on that file.
//
//	 0       4               12              20              28
//	+-------+---------------+---------------+---------------+
//	|  crc  |     epoch     |     index     |   next index  |
//	+-------+---------------+---------------+---------------+
const (
	SumsMark      = SumsDir + "/valid"
	SumsMarkBytes = 28 // within one block, so a crash cannot tear it
)

// openSums finds the checksums that belong to a checkpoint.
func openSums(c Config, saved SavedSums, lost *losses) *sums {
	s := &sums{fs: c.FS, overflow: c.Overflow, lost: lost, epoch: saved.Index, most: c.SumPages,
		consistent: c.Consistent, holdsData: c.HoldsData, blocksOf: c.BlocksOf, hasPeers: c.HasPeers,
		diskWorks: c.DiskWorks, readFailed: c.ReadFailed, crowded: make(chan struct{}, 1)}
	if mark := readCheckpointMark(s.fs); mark.names(saved.Index) {
		s.epoch = mark.epoch
	}
	s.loadSmall(saved)
	_, err := s.fs.Stat(s.dir())
	s.any.Store(!errors.Is(err, fs.ErrNotExist) || len(s.lengths) > 0)
	return s
}

// checkpointMark is the content of SumsMark. It is zero if that is damaged or cannot be read.
type checkpointMark struct{ epoch, last, next uint64 }

func readCheckpointMark(fsys disk.FS) checkpointMark {
	b, _ := disk.ReadFile(fsys, SumsMark)
	return decodeCheckpointMark(b)
}

func decodeCheckpointMark(b []byte) checkpointMark {
	if len(b) != SumsMarkBytes || wire.CRC(0, b[4:]) != binary.LittleEndian.Uint32(b) {
		return checkpointMark{}
	}
	d := wire.Decoder{Data: b[4:]}
	return checkpointMark{epoch: d.U64(), last: d.U64(), next: d.U64()}
}

// names reports whether the mark assigns its epoch to the checkpoint at index.
func (m checkpointMark) names(index uint64) bool {
	return m != checkpointMark{} && (m.last == index || m.next == index)
}

// MarkCovers reports whether b, the content of SumsMark, assigns the checksums in use to a checkpoint.
func (s *Store) MarkCovers(b []byte, index uint64) bool {
	mark := decodeCheckpointMark(b)
	return mark.names(index) && mark.epoch == s.sums.epoch
}

// HasSumFiles reports whether any object has or had a checksum file of its own.
func (s *Store) HasSumFiles() bool { return s.sums.any.Load() }

// NewestCheckpoint returns the index of the newest checkpoint that was begun in a volume's directory, or
// 0 if that is unknown.
func NewestCheckpoint(fsys disk.FS) uint64 { return readCheckpointMark(fsys).next }

// LastCompleteCheckpoint returns an index that a completed checkpoint in a volume's directory has
// reached, or 0 if that is unknown.
func LastCompleteCheckpoint(fsys disk.FS) uint64 {
	mark := readCheckpointMark(fsys)
	return min(mark.last, mark.next)
}

// UseNewestSums makes a salvaged volume use the newest checksums. They describe the objects, however
// old its table is.
func (s *Store) UseNewestSums() {
	if mark := readCheckpointMark(s.fs); mark.next != 0 {
		s.sums.epoch = mark.epoch
		s.sums.any.Store(true)
	}
}

// BeforeCheckpoint assigns the checksums to the checkpoint at index next as well, which is about to
// replace the one at index last. The objects must have been flushed. saveSmall, unless it is nil, writes
// the result of EncodeSmall to SmallPath.
func (s *Store) BeforeCheckpoint(last, next uint64, saveSmall func() error) error {
	s.EndTolerance()
	if err := s.sums.lost.saveAll(); err != nil {
		return err
	}
	if !s.sums.any.Load() && s.sums.noSmall() {
		return nil
	}
	err := s.fs.MkdirAll(SumsDir)
	if err == nil && !s.sums.swept {
		err = s.sums.sweep(last)
	}
	if s.sums.swept = s.sums.swept || err == nil; err == nil && saveSmall != nil {
		err = saveSmall()
	}
	if err == nil && s.sums.any.Load() {
		err = s.sums.mark(last, next)
	}
	if err != nil {
		return err
	}
	return s.fs.SyncDir(SumsDir)
}

// AfterCheckpoint removes the files of the checkpoint at index last, which another has replaced.
func (s *Store) AfterCheckpoint(last uint64) error {
	if err := s.fs.Remove(SmallPath(last)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *sums) mark(last, next uint64) error {
	if err := s.fs.MkdirAll(s.dir()); err != nil {
		return err
	}
	file, err := s.fs.Open(SumsMark, disk.Create)
	if err != nil {
		return err
	}
	b := wire.AppendU64(wire.AppendU64(wire.AppendU64(nil, s.epoch), last), next)
	_, err = file.WriteAt(append(wire.AppendU32(nil, wire.CRC(0, b)), b...), 0)
	return errors.Join(err, file.Sync(), file.Close(), s.fs.SyncDir(s.dir()))
}

// sweep removes the files that belong neither to the checkpoint at index last nor to the current
// epoch.
func (s *sums) sweep(last uint64) error {
	names, err := s.fs.List(SumsDir)
	for _, name := range names {
		path := SumsDir + "/" + name
		if path != s.dir() && path != SumsMark && path != SmallPath(last) && err == nil {
			err = s.fs.RemoveAll(path)
		}
	}
	return err
}
