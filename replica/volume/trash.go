package volume

import (
	"slices"
	"strconv"
	"strings"
)

// The trash consists of snapshots of removed files, so it needs no format of its own on disk.

// TrashPrefix begins the name of a snapshot in the trash. The index of its entry follows.
const TrashPrefix = "trash="

// IsAutomatic reports whether a snapshot was taken by trinas, and not by a user. Users have never
// been able to put "=" in a name.
func IsAutomatic(snapshot string) bool { return strings.Contains(snapshot, "=") }

// trash keeps the content of a file that the entry at index removes. Nothing writes to the file
// again, so its top layer needs no new one above it, and no limit can refuse this.
func (t *table) trash(in *inode, op *Op, index uint64) {
	l := in.top
	if l == nil {
		l = t.firstLayer(in)
	}
	t.addSnapshot(in, l, TrashPrefix+strconv.FormatUint(index, 10), op.Trash, op.Time)
}

// HasSnapshot reports whether the name of any snapshot begins with prefix.
func (v *Volume) HasSnapshot(prefix string) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return slices.ContainsFunc(v.table.snaps, func(s *snapshot) bool { return strings.HasPrefix(s.name, prefix) })
}
