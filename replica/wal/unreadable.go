package wal

import "trinas/replica/disk"

// A replay treats an unreadable block like one with wrong content. The checksums then decide whether
// anything is lost. In unused space nothing is, and the next write to the block makes it readable.

const (
	// maxUnreadableBlocks is the number of unreadable blocks that one replay tolerates. Each failed
	// read may take seconds, and a node should not start on a disk with more errors.
	maxUnreadableBlocks = 32
	// unreadableFill replaces the content of such a block. Zeros would look like a torn write.
	unreadableFill = 0xa5
)

type blockAddress struct {
	segment uint32
	offset  int64
}

// unreadableBlocks holds the error of each block that a replay could not read.
type unreadableBlocks map[blockAddress]error

func (u unreadableBlocks) errorAt(s *segment, off int64) error { return u[blockAddress{s.num, off}] }

// tolerate makes reads of the segments succeed despite unreadable blocks, until undo is called.
func (u unreadableBlocks) tolerate(segments []*segment) (undo func()) {
	for _, s := range segments {
		s.file = tolerantFile{s.file, s.num, u}
	}
	return func() {
		for _, s := range segments {
			s.file = s.file.(tolerantFile).File
		}
	}
}

type tolerantFile struct {
	disk.File
	segment    uint32
	unreadable unreadableBlocks
}

// ReadAt repeats a failed read block by block.
func (f tolerantFile) ReadAt(p []byte, off int64) (int, error) {
	if n, err := f.File.ReadAt(p, off); !disk.IsUnreadable(err) {
		return n, err
	}
	for done := 0; done < len(p); {
		at := off + int64(done)
		block := blockAddress{f.segment, at &^ (disk.BlockBytes - 1)}
		part := p[done:min(len(p), int(block.offset+disk.BlockBytes-off))]
		if f.unreadable[block] == nil {
			err := readFull(f.File, part, at)
			if err != nil && (!disk.IsUnreadable(err) || len(f.unreadable) == maxUnreadableBlocks) {
				return done, err
			}
			if err != nil {
				f.unreadable[block] = err
			}
		}
		if f.unreadable[block] != nil {
			for i := range part {
				part[i] = unreadableFill
			}
		}
		done += len(part)
	}
	return len(p), nil
}
