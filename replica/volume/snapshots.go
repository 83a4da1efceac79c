package volume

import (
	"slices"

	"trinas/replica/disk"
)

// SnapshotInfo is what a replica knows of a snapshot.
type SnapshotInfo struct {
	File      FileID
	Gen       uint32
	Name      string
	Path      string // the file's, from the volume's root: as it is now, or was at the snapshot if the file is gone
	Removed   bool   // the file is gone
	Created   int64  // nanoseconds since 1970
	SizeBytes uint64
	UsedBytes uint64 // of blocks that are no holes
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
	v.mu.RLock()
	for _, s := range v.table.snaps {
		if len(files) > 0 && !slices.Contains(files, s.file) {
			continue
		}
		removed := v.table.inodes[s.file] == nil
		if !removed {
			there = append(there, s.file)
		}
		out = append(out, SnapshotInfo{
			File: s.file, Gen: s.gen, Name: s.name, Path: s.path, Removed: removed, Created: s.created,
			SizeBytes: s.size, UsedBytes: s.of.shown * disk.BlockBytes,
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

// aloneStep is how many bytes of a snapshot ExclusiveBytes looks at before it lets others at the table.
const aloneStep = 1 << 30

// ExclusiveBytes gives how many bytes would be given back without a snapshot; 0 also when it is gone. It takes about a
// millisecond for each GiB that the snapshot has, and holds nobody up for longer than one.
func (v *Volume) ExclusiveBytes(f FileRef, name string) (bytes uint64) {
	for off := uint64(0); ; off += aloneStep {
		v.mu.RLock()
		at := v.table.snapshotOf(f, name)
		if at < 0 || off >= v.table.snaps[at].size {
			v.mu.RUnlock()
			return bytes
		}
		bytes += v.table.alone(v.table.snaps[at].of, off, off+aloneStep) * disk.BlockBytes
		v.mu.RUnlock()
	}
}

// alone gives how many blocks of [off, end) nobody would see if one who uses the layer did not.
func (t *table) alone(l *layer, off, end uint64) (blocks uint64) {
	above := t.allAbove()
	others := above[l]
	if l.users > len(others)+1 {
		return 0 // it has another name, or is a file's top
	}
	seenBy := map[*layer][]*layer{l: others} // whoever else could see blocks of it
	for up, low := l, l.below; low != nil && low.users == len(above[low]); up, low = low, low.below {
		for _, o := range above[low] {
			if o != up {
				others = append(others[:len(others):len(others)], o)
			}
		}
		seenBy[low] = others
	}
	for _, p := range l.parts(nil, off, end) {
		if others, ok := seenBy[p.of]; ok {
			eachHidden(others, above, p.off/disk.BlockBytes, blocksOf(p.end), func(first, end uint64) { blocks += end - first })
		}
	}
	return blocks
}

// allAbove gives, for each layer, those that have it right below them.
func (t *table) allAbove() map[*layer][]*layer {
	above := make(map[*layer][]*layer, len(t.order))
	for _, l := range t.order {
		above[l.below] = append(above[l.below], l)
	}
	return above
}

// eachHidden calls do for the runs of blocks [first, end) that do not show through any of these layers. One that only others use, which
// above gives, shows what they show.
func eachHidden(layers []*layer, above map[*layer][]*layer, first, end uint64, do func(first, end uint64)) {
	if len(layers) == 0 {
		if first < end {
			do(first, end)
		}
		return
	}
	for l := layers[0]; first < end; {
		stop, state := l.run(first, end)
		if state == blockAbsent {
			hidden := min(max(first, blocksOf(l.reach)), stop)
			if first < hidden && l.users == len(above[l]) {
				eachHidden(slices.Concat(above[l], layers[1:]), above, first, hidden, do)
			}
			first = hidden
		}
		eachHidden(layers[1:], above, first, stop, do)
		first = stop
	}
}
