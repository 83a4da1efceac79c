package volume

import (
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// SnapshotInfo is what a replica knows of a snapshot.
type SnapshotInfo struct {
	File      FileID
	Gen       uint32
	Name      string
	Path      string // the file's path from the volume's root; for a removed file, its path at the snapshot
	Removed   bool   // the file is gone
	Created   int64  // nanoseconds since 1970
	SizeBytes uint64
	UsedBytes uint64 // in blocks that hold data
	// WrittenBytes is the data that was written since the file's previous snapshot or clone.
	WrittenBytes uint64
}

// Depth returns the number of layers that a file lies in, which MaxLayers limits.
func (v *Volume) Depth(id FileID) int {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if in := v.table.inodes[id]; in != nil {
		return max(in.top.depth(), 1)
	}
	return 0
}

// Layered reports whether a replica has to know snapshots and clones (LayersOp) to keep this volume.
func (v *Volume) Layered() bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.table.layered()
}

// Snapshots lists the snapshots of these files, or of all; the oldest first.
func (v *Volume) Snapshots(files ...FileID) []SnapshotInfo {
	var out []SnapshotInfo
	var there []FileID
	previous := map[FileID]*layer{}
	v.mu.RLock()
	for _, s := range v.table.snaps {
		if len(files) > 0 && !slices.Contains(files, s.file) {
			continue
		}
		removed := v.table.inodes[s.file] == nil
		if !removed {
			there = append(there, s.file)
		}
		written := s.of.ext.Blocks * disk.BlockBytes
		if previous[s.file] == s.of {
			written = 0
		}
		previous[s.file] = s.of
		out = append(out, SnapshotInfo{
			File: s.file, Gen: s.gen, Name: s.name, Path: s.path, Removed: removed, Created: s.created,
			SizeBytes: s.size, UsedBytes: s.of.shown * disk.BlockBytes, WrittenBytes: written,
		})
	}
	v.mu.RUnlock()
	paths := v.Paths(there...)
	for i := range out {
		if path := paths[out[i].File]; !out[i].Removed && path != "" {
			out[i].Path = path
		}
	}
	return out
}

// exclusiveStep is how many bytes of a snapshot ExclusiveBytes examines while it holds the table's lock.
const exclusiveStep = 1 << 30

// ExclusiveBytes returns how many bytes the deletion of a snapshot would reclaim, or 0 if the
// snapshot is gone. It blocks other users of the table for about a millisecond at a time.
func (v *Volume) ExclusiveBytes(f FileRef, name string) (bytes uint64) {
	at := -1
	for off := uint64(0); ; off += exclusiveStep {
		v.mu.RLock()
		if at < 0 || at >= len(v.table.snaps) || !v.table.snaps[at].is(f, name) {
			at = v.table.snapshotOf(f, name)
		}
		if at < 0 || off >= v.table.snaps[at].size {
			v.mu.RUnlock()
			return bytes
		}
		bytes += v.table.snaps[at].of.exclusiveBlocks(off, off+exclusiveStep) * disk.BlockBytes
		v.mu.RUnlock()
	}
}

// exclusiveBlocks returns how many blocks of bytes [off, end) would become invisible if the layer
// lost one of its users.
func (l *layer) exclusiveBlocks(off, end uint64) (blocks uint64) {
	others := l.above
	if l.users > len(others)+1 {
		return 0 // it has another name, or is a file's top
	}
	count := func(first, end uint64) { blocks += end - first }
	if l.below == nil || l.below.isVisible() { // only its own blocks can be exclusive
		limit := extent.BlocksOf(end)
		for first, stop := l.ext.NextBefore(extent.BlocksOf(off), limit); first < stop; first, stop = l.ext.NextBefore(stop, limit) {
			eachHidden(others, first, stop, count)
		}
		return blocks
	}
	seenBy := map[*layer][]*layer{l: others} // the other layers through which blocks of a layer may show
	for up, low := l, l.below; low != nil && !low.isVisible(); up, low = low, low.below {
		for _, o := range low.above {
			if o != up {
				others = append(others[:len(others):len(others)], o)
			}
		}
		seenBy[low] = others
	}
	for _, p := range l.parts(nil, off, end) {
		if others, ok := seenBy[p.of]; ok {
			eachHidden(others, p.off/disk.BlockBytes, extent.BlocksOf(p.end), count)
		}
	}
	return blocks
}

// eachHidden calls do for the runs of blocks [first, end) that do not show through any of these
// layers. A layer that is not visible itself shows what the layers above it show.
func eachHidden(layers []*layer, first, end uint64, do func(first, end uint64)) {
	if len(layers) == 0 {
		if first < end {
			do(first, end)
		}
		return
	}
	for l := layers[0]; first < end; {
		stop, state := l.run(first, end)
		if state == blockAbsent {
			hidden := min(max(first, extent.BlocksOf(l.reach)), stop)
			if first < hidden && !l.isVisible() {
				eachHidden(slices.Concat(l.above, layers[1:]), first, hidden, do)
			}
			first = hidden
		}
		eachHidden(layers[1:], first, stop, do)
		first = stop
	}
}
