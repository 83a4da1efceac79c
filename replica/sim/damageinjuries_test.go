package sim

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"

	"trinas/replica/disk"
)

// injury is one way to damage a file behind its agent.
type injury string

const (
	fileRemoved   injury = "removed"
	fileTruncated injury = "truncated"
	byteFlipped   injury = "flipped"
	blockZeroed   injury = "zeroed"
	olderCopy     injury = "older"
)

func injuries() []injury {
	return []injury{fileRemoved, fileTruncated, byteFlipped, blockZeroed, olderCopy}
}

// inflict damages a file, and returns once the damage is durable. offset is a byte that the damage
// must hit (usedOffset). older is the content that olderCopy puts back.
func (i injury) inflict(fsys disk.FS, name string, offset int64, older []byte) error {
	switch i {
	case fileRemoved:
		return removeFile(fsys, name)
	case fileTruncated:
		return truncateFile(fsys, name, offset)
	case byteFlipped:
		return flipFileByte(fsys, name, offset)
	case blockZeroed:
		return zeroFileBlock(fsys, name, offset)
	}
	return putBackFile(fsys, name, older)
}

// removeFile removes a file. An agent that has it open keeps its content until it closes it.
func removeFile(fsys disk.FS, name string) error {
	return errors.Join(fsys.Remove(name), fsys.SyncDir(path.Dir(name)))
}

// truncateFile cuts off a file's bytes from offset on.
func truncateFile(fsys disk.FS, name string, offset int64) error {
	return changeFile(fsys, name, disk.ReadWrite, func(file disk.File) error { return file.Truncate(offset) })
}

// flipFileByte inverts one bit of the byte at offset.
func flipFileByte(fsys disk.FS, name string, offset int64) error {
	return changeFile(fsys, name, disk.ReadWrite, func(file disk.File) error { return flipByte(file, offset) })
}

// zeroFileBlock overwrites the block that contains offset with zeros. The file keeps its size.
func zeroFileBlock(fsys disk.FS, name string, offset int64) error {
	return changeFile(fsys, name, disk.ReadWrite, func(file disk.File) error {
		info, err := file.Stat()
		if err != nil {
			return err
		}
		start := offset - offset%disk.BlockBytes
		_, err = file.WriteAt(make([]byte, min(disk.BlockBytes, info.SizeBytes-start)), start)
		return err
	})
}

// putBackFile replaces a file's content in place, as cp does, so that a running agent sees it too.
// It creates a missing file. Blocks of zeros become holes.
func putBackFile(fsys disk.FS, name string, older []byte) error {
	if err := fsys.MkdirAll(path.Dir(name)); err != nil {
		return err
	}
	return changeFile(fsys, name, disk.Create, func(file disk.File) error {
		err, offset := file.Truncate(0), int64(0)
		for block := range slices.Chunk(older, disk.BlockBytes) {
			if err == nil && !isAllZeros(block) {
				_, err = file.WriteAt(block, offset)
			}
			offset += disk.BlockBytes
		}
		return errors.Join(err, file.Truncate(int64(len(older))))
	})
}

func changeFile(fsys disk.FS, name string, mode disk.Mode, change func(disk.File) error) error {
	file, err := fsys.Open(name, mode)
	if err != nil {
		return err
	}
	return errors.Join(change(file), file.Sync(), file.Close(), fsys.SyncDir(path.Dir(name)))
}

// isAllZeros takes at most one block.
func isAllZeros(block []byte) bool { return bytes.Equal(block, zeroBlock[:len(block)]) }

// usedOffset returns the offset of a random byte of a file that is not zero. Such a byte is neither
// in a hole nor padding.
func usedOffset(fsys disk.FS, name string, rng *rand.Rand) (int64, error) {
	b, err := content(fsys, name)
	if err != nil {
		return 0, err
	}
	var blocks, offsets []int
	for at := 0; at < len(b); at += disk.BlockBytes {
		if !isAllZeros(b[at:min(at+disk.BlockBytes, len(b))]) {
			blocks = append(blocks, at)
		}
	}
	if len(blocks) == 0 {
		return 0, fmt.Errorf("%s holds only zeros, so there is nothing to damage", name)
	}
	start := blocks[rng.IntN(len(blocks))]
	for at := start; at < min(start+disk.BlockBytes, len(b)); at++ {
		if b[at] != 0 {
			offsets = append(offsets, at)
		}
	}
	return int64(offsets[rng.IntN(len(offsets))]), nil
}
