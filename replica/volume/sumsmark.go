package volume

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// A version that knows no checksums changes objects and leaves those behind that they had. So checksums belong to
// checkpoints: the file sums/valid names the last one and the one that is about to replace it, and is durable before that
// is. After another checkpoint than these two all checksums are of a new epoch, whose folder is empty.
// A checkpoint of this version also names its epoch itself (sumssmall.go), so it does not depend on the file.
//
//	 0       4               12              20              28
//	+-------+---------------+---------------+---------------+
//	|  crc  |     epoch     |     index     |   next index  |
//	+-------+---------------+---------------+---------------+
const (
	sumsMark      = sumsDir + "/valid"
	sumsMarkBytes = 28 // in one block: a crash leaves the old ones or the new ones
)

// openSums finds the checksums that go with the checkpoint that v was read from.
func openSums(v *Volume, lost *losses) *sums {
	s := &sums{fs: v.fs, overflow: v.overflow, lost: lost, epoch: v.applied, most: v.opt.SummedExtents,
		consistent: v.Consistent, holdsData: v.holdsData, blocksOf: v.table.object, hasPeers: v.opt.HasPeers, crowded: make(chan struct{}, 1)}
	if mark := readCheckpointMark(s.fs); mark.names(v.applied) {
		s.epoch = mark.epoch
	}
	s.loadSmall(&v.saved, &v.table)
	_, err := s.fs.Stat(s.dir())
	s.any.Store(!errors.Is(err, fs.ErrNotExist) || len(s.lengths) > 0)
	return s
}

// checkpointMark is the content of sumsMark. It is zero if that is damaged or cannot be read.
type checkpointMark struct{ epoch, last, next uint64 }

func readCheckpointMark(fsys disk.FS) checkpointMark {
	b, _ := disk.ReadFile(fsys, sumsMark)
	return decodeCheckpointMark(b)
}

func decodeCheckpointMark(b []byte) checkpointMark {
	if len(b) != sumsMarkBytes || crcOf(0, b[4:]) != binary.LittleEndian.Uint32(b) {
		return checkpointMark{}
	}
	d := wire.Decoder{Data: b[4:]}
	return checkpointMark{epoch: d.U64(), last: d.U64(), next: d.U64()}
}

// names reports whether the mark assigns its epoch to the checkpoint at index.
func (m checkpointMark) names(index uint64) bool {
	return m != checkpointMark{} && (m.last == index || m.next == index)
}

// accompany has the checksums go with the checkpoint at index next as well, which is about to replace the one at index
// last. Those that have files of their own are durable. small is the result of encodeSmall. saveSmall
// says that it needs its own file, because the checkpoint has no table file to hold it.
func (s *sums) accompany(ctx context.Context, last, next uint64, small []byte, saveSmall bool) error {
	s.tolerated.clear()
	if err := s.lost.saveAll(); err != nil {
		return err
	}
	if !s.any.Load() && s.noSmall() {
		return nil
	}
	err := s.fs.MkdirAll(sumsDir)
	if err == nil && !s.swept {
		err = s.sweep(last)
	}
	if s.swept = s.swept || err == nil; err == nil && saveSmall {
		err = writeImage(ctx, s.fs, smallPath(next), checkpointVersion, small)
	}
	if err == nil && s.any.Load() {
		err = s.mark(last, next)
	}
	if err != nil {
		return err
	}
	return s.fs.SyncDir(sumsDir)
}

// replaced removes what went with the checkpoint at index last, which another has replaced.
func (s *sums) replaced(last uint64) error {
	if err := s.fs.Remove(smallPath(last)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *sums) mark(last, next uint64) error {
	if err := s.fs.MkdirAll(s.dir()); err != nil {
		return err
	}
	file, err := s.fs.Open(sumsMark, disk.Create)
	if err != nil {
		return err
	}
	b := wire.AppendU64(wire.AppendU64(wire.AppendU64(nil, s.epoch), last), next)
	_, err = file.WriteAt(append(wire.AppendU32(nil, crcOf(0, b)), b...), 0)
	return errors.Join(err, file.Sync(), file.Close(), s.fs.SyncDir(s.dir()))
}

// sweep removes what goes with neither the checkpoint at index last nor the next one.
func (s *sums) sweep(last uint64) error {
	names, err := s.fs.List(sumsDir)
	for _, name := range names {
		path := sumsDir + "/" + name
		if path != s.dir() && path != sumsMark && path != smallPath(last) && err == nil {
			err = s.fs.RemoveAll(path)
		}
	}
	return err
}
