package volume

import (
	"fmt"
	"iter"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// Plant marks byte ranges of a file as written, without writing them. They read as zeros. It lets
// benchmarks build the table of a volume that no test disk could hold. The ranges must be whole
// blocks within the file's size. Plant bypasses the log, so it must be done on every replica alike,
// while no agent uses the volume.
func (v *Volume) Plant(file FileID, runs iter.Seq[Run]) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	in := v.table.inodes[file]
	if in == nil || in.typ != Regular {
		return fmt.Errorf("plant blocks: file %d is not a regular file", file)
	}
	if err := v.plantRuns(in, runs); err != nil {
		return err
	}
	return v.coverAllocated(in.object())
}

func (v *Volume) plantRuns(in *inode, runs iter.Seq[Run]) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	x := in.blocks()
	for r := range runs {
		if r.End > in.size || (r.Offset|r.End)%disk.BlockBytes != 0 {
			return fmt.Errorf("plant blocks: bytes %d to %d are not whole blocks of file %d", r.Offset, r.End, in.id)
		}
		was, first, end := x.Blocks, r.Offset/disk.BlockBytes, r.End/disk.BlockBytes
		switch top := in.top; {
		case top == nil:
			x.Set(first, end, true, v.applied)
		case top.shown == extent.BlocksOf(in.size): // no holes to count, which takes long with many layers
			top.set(first, end, false, v.applied)
		default:
			top.put(first, end, false, v.applied)
		}
		v.table.blocks += x.Blocks - was
	}
	return nil
}
