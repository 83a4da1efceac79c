package object

import (
	"errors"
	"fmt"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/overflow"
)

// A failing block that could not be repaired at once is recorded as an empty file:
//
//	lost/block-<object, 16 hex>-<block>
//
// The record has the node retry the repair, and report the block. What makes reads fail is the block's
// checksum. So a lost record costs no safety: the next read or verification writes it again. Writing or
// freeing the whole block removes the record.
const badName = "block-%016x-%d"

// MaxBadBlocks bounds the records. An object with further bad blocks is recorded as lost (lost.go).
const MaxBadBlocks = 4096

func badPath(id ID, off uint64) string {
	return fmt.Sprintf(LostDir+"/"+badName, uint64(id), off/disk.BlockBytes)
}

// loadBad reads the records. Those of objects that a resync has removed are dropped by SetBad.
func (s *sums) loadBad() error {
	names, err := s.fs.List(LostDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		var id ID
		var block uint64
		if _, other := fmt.Sscanf(name, badName, &id, &block); other == nil {
			s.bad.put(id, block*disk.BlockBytes, false)
		}
	}
	return err
}

// recordBad records blocks of an extent. On a full disk, the records are only kept in memory.
// unrepairable says that a repair has failed.
func (s *sums) recordBad(id ID, num uint32, blocks extent.Bitmap, unrepairable bool) (err error) {
	created := false
	for n := blocks.Seek(0, true); n < extent.Blocks && err == nil; n = blocks.Seek(n+1, true) {
		off := uint64(num)*extent.Bytes + uint64(n)*disk.BlockBytes
		before, known := s.bad.get(id, off)
		if !known && s.bad.len() >= MaxBadBlocks {
			err = s.lost.record(id, off/disk.BlockBytes)
			break
		}
		if s.bad.put(id, off, before || unrepairable); !known {
			created, err = true, s.createRecord(badPath(id, off))
		}
	}
	if created && err == nil {
		err = errors.Join(s.fs.SyncDir(LostDir), s.fs.SyncDir("."))
	}
	if disk.IsNoSpace(err) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (s *sums) createRecord(path string) error {
	file, err := overflow.CreateFile(s.fs, path)
	if disk.IsNoSpace(err) {
		return nil
	} else if err != nil {
		return err
	}
	return file.Close()
}

// forgetBad durably removes the records of the blocks at these offsets.
func (s *sums) forgetBad(id ID, offsets []uint64) error {
	removed := false
	for _, off := range offsets {
		s.bad.remove(id, off)
		err := s.fs.Remove(badPath(id, off))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		removed = removed || err == nil
	}
	if !removed {
		return nil
	}
	return s.fs.SyncDir(LostDir)
}

// RecordBad records failing blocks of an extent, for a repair. The caller must keep changes out.
func (f *File) RecordBad(num uint32, blocks extent.Bitmap) error {
	return f.of.recordBad(f.id, num, blocks, false)
}

// SetBad makes the records of an extent match its failing blocks. unrepairable says that a repair of
// those has failed. The caller must keep changes out.
func (s *Store) SetBad(id ID, num uint32, failing extent.Bitmap, unrepairable bool) error {
	var cured []uint64
	start := uint64(num) * extent.Bytes
	for _, off := range s.sums.bad.within(id, start, start+extent.Bytes) {
		if !failing.Has(uint((off - start) / disk.BlockBytes)) {
			cured = append(cured, off)
		}
	}
	return errors.Join(s.sums.forgetBad(id, cured), s.sums.recordBad(id, num, failing, unrepairable))
}

// EachBad calls do for each recorded block, ascending. do must not use the store.
func (s *Store) EachBad(do func(id ID, off uint64, unrepairable bool)) {
	if s.sums.bad.len() > 0 {
		s.sums.bad.each(do)
	}
}

// IsBad reports whether the block at byte off of an object is recorded.
func (s *Store) IsBad(id ID, off uint64) bool { return s.sums.isBad(id, int64(off)) }

func (s *sums) isBad(id ID, off int64) bool {
	_, known := s.bad.get(id, uint64(off))
	return known
}

// MarkBad makes reads of the whole blocks in bytes [off, end) of an object fail, until they are written
// again. It replaces their bytes with Filler, and records them.
func (s *Store) MarkBad(id ID, off, end uint64) error {
	return s.Change(id, off, end-off, true, func(f *File) error {
		return EachExtent(int64(off), int64(end), func(num uint32, at, stop int64) error {
			var marked extent.Bitmap
			for ; at < stop; at += disk.BlockBytes {
				if _, err := f.WriteAt(Filler, at); err != nil {
					return err
				}
				n := uint(at % extent.Bytes / disk.BlockBytes)
				f.SetSums(num, n, []uint32{FailingSum(Filler)})
				marked.Add(n)
			}
			return f.RecordBad(num, marked)
		})
	})
}
