package disk

import (
	"io/fs"
	"maps"
	"path"
	"slices"
	"syscall"
)

// Sector names a block of BlockBytes in a file of a Mem.
type Sector struct {
	Path   string // from the disk's root
	Offset int64  // bytes; a multiple of BlockBytes
}

// MakeUnreadable turns the block of BlockBytes that contains offset into a bad sector. name is the
// file's path from the disk's root, and offset must be inside the file.
//
// Every read that touches the block fails with syscall.EIO, also after a crash or a rename, until
// the whole block is written, punched or truncated away. A crash that loses that change brings the
// bad sector back. A change of a part of the block fails with syscall.EIO and does nothing, because
// a file system must read the block first.
func (m *Mem) MakeUnreadable(name string, offset int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.find(name)
	switch {
	case err != nil:
	case n.dir:
		err = syscall.EISDIR
	case offset < 0 || offset >= n.size:
		err = syscall.EINVAL
	}
	if err != nil {
		return &fs.PathError{Op: "make unreadable", Path: "mem:/" + name, Err: err}
	}
	if n.unreadable == nil {
		n.unreadable, n.rewritten = map[int64]bool{}, map[int64]bool{}
	}
	n.unreadable[offset/BlockBytes] = true
	return nil
}

// Unreadable lists the bad sectors that remain in the disk's files, by path and offset.
func (m *Mem) Unreadable() []Sector {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.root.appendUnreadable(nil, ".")
}

func (n *node) appendUnreadable(sectors []Sector, name string) []Sector {
	for _, entry := range slices.Sorted(maps.Keys(n.entries)) {
		sectors = n.entries[entry].appendUnreadable(sectors, path.Join(name, entry))
	}
	for _, b := range slices.Sorted(maps.Keys(n.unreadable)) {
		sectors = append(sectors, Sector{Path: name, Offset: b * BlockBytes})
	}
	return sectors
}

// splitsUnreadable reports whether a change that begins or ends at offset covers only a part of a
// bad sector.
func (n *node) splitsUnreadable(offset int64) bool {
	return offset%BlockBytes != 0 && n.unreadable[offset/BlockBytes]
}

// repair makes the bad sectors that lie wholly in [off, end) readable. The caller replaces their content.
func (m *Mem) repair(n *node, off, end int64) {
	for b := range n.unreadable {
		if off <= b*BlockBytes && (b+1)*BlockBytes <= end {
			delete(n.unreadable, b)
			n.rewritten[b] = true
			m.replace(n, b, nil)
		}
	}
}

// Stall makes every operation wait, after its hook, until Resume, Crash or Kill. It models a disk
// that neither answers nor fails.
func (m *Mem) Stall() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stall == nil {
		m.stall = make(chan struct{})
	}
}

// Resume ends a stall. The operations that have waited are carried out.
func (m *Mem) Resume() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resume()
}

func (m *Mem) resume() {
	if m.stall != nil {
		close(m.stall)
		m.stall = nil
	}
}
