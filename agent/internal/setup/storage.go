package setup

import (
	"fmt"
	"path/filepath"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/filesystem"
	"trinas/replica/disk"
)

// storage describes the disk that holds dir, or would hold it. Unknown facts stay empty.
func (h Host) storage(dir string) control.Storage {
	s := h.diskOf(dir)
	if filesystem.Remote(s.FileSystem) {
		return s
	}
	tree := disk.OS(dir)
	if h.ThinPools != nil {
		tree = h.ThinPools.Over(tree)
	}
	if space, err := tree.Space(); err == nil {
		s.FreeBytes, s.TotalBytes = space.FreeBytes, space.TotalBytes
	}
	return s
}

// diskOf is storage without the space.
func (h Host) diskOf(dir string) control.Storage {
	s := control.Storage{DataDir: dir}
	m, ok := h.Machine.MountOf(dir)
	if ok {
		s.Device, s.Mount, s.FileSystem = m.Source, m.Dir, m.Type
		// A bind mount or a btrfs subvolume of the root file system has the same source. systemd
		// makes such a mount for the default data directory.
		root, _ := h.Machine.MountOf("/")
		if s.OnRoot = m.Dir == "/" || m.Source == root.Source && m.Type == root.Type && !inMemory(m.Type); s.OnRoot {
			s.Mount = "/"
		}
	}
	return s
}

func inMemory(fsType string) bool { return fsType == "tmpfs" || fsType == "ramfs" }

// storageWarnings lists what is wrong with a disk for a node. A witness stores only its votes.
func storageWarnings(s control.Storage, witness bool) []string {
	const next = "run trinas prepare, stop the agent, and run trinas node move-data DIR"
	switch {
	case inMemory(s.FileSystem):
		return []string{fmt.Sprintf("%s is in memory (%s), so a reboot loses this node's data: %s", s.DataDir, s.FileSystem, next)}
	case filesystem.Remote(s.FileSystem):
		return []string{fmt.Sprintf("%s is on %s, and not on a disk of this node: %s", s.DataDir, s.FileSystem, next)}
	case s.OnRoot && !witness:
		return []string{fmt.Sprintf("%s is on the root file system, so guests can fill it and slow the host down: "+
			"limit each volume with trinas volume set VOLUME --quota SIZE; or, with a spare disk, %s", s.DataDir, next)}
	}
	return nil
}

// within reports whether path is dir or lies below it. Both must be clean.
func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// resolve follows the symbolic links in a path, whose last element may be missing.
func resolve(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	if parent, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
		return filepath.Join(parent, filepath.Base(path))
	}
	return filepath.Clean(path)
}
