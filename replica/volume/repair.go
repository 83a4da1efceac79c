package volume

import (
	"errors"
	"fmt"
	"io/fs"

	"trinas/replica/disk"
)

// BadBlock is the error of a read that met a block whose checksum is wrong. The replica is not broken by it; nothing of
// what was read is given out. RepairBlock brings the right bytes.
type BadBlock struct {
	File   FileID
	Offset uint64 // bytes, a multiple of the block size
	object string
}

func (b *BadBlock) Error() string {
	return fmt.Sprintf("object %s at byte %d is not what was written there: its checksum is wrong", b.object, b.Offset)
}

func isBad(err error) bool {
	_, bad := errors.AsType[*BadBlock](err)
	return bad
}

// RepairBlock brings an extent, as another replica has it, into the blocks of this one whose checksums are wrong: those blocks
// that have the right ones, so that it does not matter how new the other's are. left is how many blocks are damaged still.
// An error other than ErrUnsettled is final: this replica is broken.
func (v *Volume) RepairBlock(id FileID, off uint64, extent []byte) (left int, err error) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil {
		return 0, err
	}
	if !v.Consistent() {
		return 0, ErrUnsettled // a resync has begun since the read, and may be writing the same block
	}
	o, err := v.objects.acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil // removed meanwhile; else the next read says so
	}
	if err == nil {
		defer v.objects.release(o)
		v.comparison.leave(id, off, off+ExtentBytes)
		left, err = v.mend(o, off, extent)
	}
	if err != nil {
		return 0, v.fail(fmt.Errorf("repair object %s: %w", v.fs.Path(objectPath(id)), err))
	}
	return left, nil
}

func (v *Volume) mend(o *object, off uint64, extent []byte) (left int, err error) {
	own := make([]byte, disk.BlockBytes)
	for ; len(extent) >= disk.BlockBytes; off, extent = off+disk.BlockBytes, extent[disk.BlockBytes:] {
		if err := o.file.block((*[disk.BlockBytes]byte)(own), int64(off)); err != nil {
			return 0, err
		}
		at, err := o.file.wrong(own, int64(off))
		if err != nil {
			return 0, err
		}
		if at < 0 {
			continue
		}
		good := extent[:disk.BlockBytes]
		if at, err = o.file.wrong(good, int64(off)); err != nil {
			return 0, err
		}
		if at >= 0 {
			left++
			continue
		}
		if _, err := o.file.overflowFile.WriteAt(good, int64(off)); err != nil { // its checksum is there
			return 0, err
		}
		v.objects.wrote(o, off, disk.BlockBytes)
	}
	return left, v.objects.settle()
}
