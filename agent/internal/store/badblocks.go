package store

import (
	"errors"
	"syscall"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// ReadAround fills p with a file's bytes from offset on, and returns the ranges that are bad on all
// replicas, in order. p has zeros there, which the caller must not pass on as data.
//
// read must fill its buffer, or fail. After syscall.EIO, each block is read alone: a read that fails
// costs a search on all replicas, and halving the range would need more of those.
func ReadAround(p []byte, offset uint64, read func(p []byte, offset uint64) error) (bad []volume.Run, err error) {
	if err := read(p, offset); !errors.Is(err, syscall.EIO) {
		return nil, err
	}
	for len(p) > 0 {
		block := p[:min(uint64(len(p)), disk.BlockBytes-offset%disk.BlockBytes)]
		end := offset + uint64(len(block))
		switch err := read(block, offset); {
		case errors.Is(err, syscall.EIO):
			clear(block)
			bad = AppendRun(bad, volume.Run{Offset: offset, End: end})
		case err != nil:
			return nil, err
		}
		p, offset = p[len(block):], end
	}
	return bad, nil
}

// AppendRun appends a range that follows all others, and joins it with the last one if they touch.
func AppendRun(runs []volume.Run, next volume.Run) []volume.Run {
	if n := len(runs); n > 0 && runs[n-1].End == next.Offset {
		runs[n-1].End = next.End
		return runs
	}
	return append(runs, next)
}
