package volume

import (
	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// SpaceNeeded returns the disk space that an operation would need on a replica: the bytes of newly allocated
// blocks, and whether it creates a file there. An overwrite of allocated blocks needs none. It is an estimate
// from the current table, without I/O, and entries in flight may change it.
func (v *Volume) SpaceNeeded(op *Op) (bytes uint64, file bool) {
	if op.Kind == Create && v.exists(op) {
		return 0, false // it opens the file, or truncates it, or is refused
	}
	switch kinds[op.Kind].space {
	case needsEntry:
		return disk.BlockBytes, true
	case needsNewBlocks:
	default:
		return 0, false
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	in, e := v.table.find(op.File, op.Gen)
	if e != OK || len(op.Data) == 0 || in.checkWrite(op) != OK {
		return 0, false
	}
	pieces := []piece{{off: op.Offset, end: op.end()}}
	if !op.Bad {
		pieces = cut(nil, in, op.Offset, op.Data)
	}
	for _, p := range pieces {
		for block := p.off / disk.BlockBytes; !p.hole && block < extent.BlocksOf(p.end); block++ {
			if !in.blocks().Allocated(block) {
				bytes += disk.BlockBytes
			}
		}
	}
	outgrows := op.Offset+uint64(len(op.Data)) > object.SmallBytes // its checksums get a file
	if in.top == nil {
		outgrows = outgrows && in.size <= object.SmallBytes
	} else {
		outgrows = outgrows && !in.top.ext.AnyAllocated(object.SmallBytes, MaxFileBytes)
	}
	return bytes, bytes > 0 && (outgrows || in.blocks().Blocks == 0 && !v.objects.IsOpen(in.object()))
}

// exists reports whether the name that op would create exists.
func (v *Volume) exists(op *Op) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	dir, e := v.table.find(op.File, op.Gen)
	return e == OK && dir.typ == Directory && dir.dir.lookup(op.Name) != 0
}
