package rescue

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"trinas/replica/disk"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// maxRefusedBlocks bounds the blocks of a volume that Refused lists.
const maxRefusedBlocks = 1 << 16

// refusedBlocks are the blocks that NFS clients have asked for, and that cannot be read.
type refusedBlocks struct {
	mu      sync.Mutex
	count   int
	offsets map[volume.FileID]map[uint64]struct{}
}

func (r *refusedBlocks) add(file volume.FileID, offset uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.offsets[file][offset]; known || r.count == maxRefusedBlocks {
		return
	}
	if r.offsets == nil {
		r.offsets = map[volume.FileID]map[uint64]struct{}{}
	}
	if r.offsets[file] == nil {
		r.offsets[file] = map[uint64]struct{}{}
	}
	r.offsets[file][offset] = struct{}{}
	r.count++
}

// answer executes a client's query. A read fails unless all its blocks have their data.
func (v *Volume) answer(op *volume.Op) (volume.Result, error) {
	res, err := v.replica.Query(op)
	if err == nil && op.Kind == volume.Read && res.Count > 0 {
		_, err = v.inspect(op.File, op.Gen, op.Offset, op.Offset+uint64(res.Count))
	}
	return res, err
}

// noteRefused finds the blocks that have made a read fail.
func (v *Volume) noteRefused(read *volume.Op) {
	end := read.Offset + uint64(min(read.Count, volume.MaxIOBytes))
	for at := read.Offset - read.Offset%disk.BlockBytes; at < end; at += disk.BlockBytes {
		if _, err := v.answer(&volume.Op{Kind: volume.Read, File: read.File, Gen: read.Gen, Offset: at, Count: disk.BlockBytes}); err != nil {
			v.refused.add(read.File, at)
		}
	}
}

// Refused lists, as Lost, the whole blocks for which Serve has answered a read with an error.
func (v *Volume) Refused() (files []DoubtfulFile) {
	v.refused.mu.Lock()
	defer v.refused.mu.Unlock()
	for file, offsets := range v.refused.offsets {
		each := DoubtfulFile{Path: text.Name(v.replica.Path(file))}
		for _, at := range slices.Sorted(maps.Keys(offsets)) {
			each.Lost = each.Lost.add(at, at+disk.BlockBytes)
		}
		files = append(files, each)
	}
	slices.SortFunc(files, func(a, b DoubtfulFile) int { return cmp.Compare(a.Path, b.Path) })
	return files
}
