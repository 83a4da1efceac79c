package volume

import (
	"strings"

	"trinas/replica/disk"
)

// The snapshots of a mirror have these prefixes. A hold is a point at the source that the other site
// fetches, or has fetched. A copy is a point that has arrived from the other site.
const (
	HoldPrefix = "hold="
	CopyPrefix = "copy="
)

// NamedSnapshot describes a snapshot as it was taken, whatever has become of its file.
type NamedSnapshot struct {
	SnapshotRef
	Path         []byte // that the Snapshot operation gave it
	Removed      bool   // its file is gone
	Created      int64  // nanoseconds since 1970
	SizeBytes    uint64
	UsedBytes    uint64
	WrittenBytes uint64 // in its top layer
	Layers       int    // that it lies in
	Unmerged     int    // of those, the ones that garbage collection has yet to merge
}

// SnapshotsNamed lists the snapshots whose names begin with prefix, the oldest first. Unlike
// Snapshots it looks up no paths, so it is cheap enough to be called for each guest.
func (v *Volume) SnapshotsNamed(prefix string) (out []NamedSnapshot) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for _, s := range v.table.snaps {
		if strings.HasPrefix(s.name, prefix) {
			out = append(out, v.table.describeSnapshot(s))
		}
	}
	return out
}

// SnapshotNames returns the set of all snapshots' names.
func (v *Volume) SnapshotNames() map[string]bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	names := map[string]bool{}
	for _, s := range v.table.snaps {
		names[s.name] = true
	}
	return names
}

func (t *table) describeSnapshot(s *snapshot) NamedSnapshot {
	out := NamedSnapshot{SnapshotRef: SnapshotRef{s.file, s.gen, s.name}, Path: []byte(s.path), Removed: t.inodes[s.file] == nil, Created: s.created,
		SizeBytes: s.size, UsedBytes: s.of.shown * disk.BlockBytes, WrittenBytes: s.of.ext.Blocks * disk.BlockBytes}
	for l := s.of; l != nil; l = l.below {
		if out.Layers++; l.below != nil && l.below.users == 1 {
			out.Unmerged++
		}
	}
	return out
}
