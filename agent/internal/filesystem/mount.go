// Package filesystem identifies the file system that holds a directory, and reads the ZFS
// properties that matter to a replica.
//
// It must never change a setting. It must never touch a network file system, because that can hang
// forever.
//
// Floor 1.
package filesystem

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"trinas/agent/internal/program"
	"trinas/agent/mounts"
)

// Machine is how this package reaches the machine. Tests replace its parts.
type Machine struct {
	Root string // the directory that holds proc/
	Run  func(ctx context.Context, name string, args ...string) (stdout []byte, err error)

	onSync func(dir string) // lets a test count a sync as ZFS would
}

// This is the machine that the program runs on.
func This() Machine { return Machine{Root: "/", Run: program.Output} }

// MountOf finds the mount that path lies on, through symbolic links. What is on another machine is not touched.
func (h Machine) MountOf(path string) (mounts.Mount, bool) {
	all, err := mounts.Read(h.Root)
	if err != nil {
		return mounts.Mount{}, false
	}
	const mostLinks = 40 // as the kernel's
	rest, at := filepath.Clean(path), "/"
	for links := 0; ; {
		if rest = strings.TrimLeft(rest, "/"); rest == "" {
			return mountAt(all, at)
		}
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		next := filepath.Join(at, name)
		if m, ok := mountAt(all, next); ok && Remote(m.Type) {
			return mountAt(all, filepath.Join(next, rest))
		}
		target, err := os.Readlink(next)
		switch {
		case err != nil || links == mostLinks:
			at = next // no link, or not there
		case filepath.IsAbs(target):
			at, rest = "/", target+"/"+rest
			links++
		default:
			rest = target + "/" + rest
			links++
		}
	}
}

// mountAt finds the mount of a path without links.
func mountAt(all []mounts.Mount, path string) (best mounts.Mount, ok bool) {
	for _, m := range all {
		above := m.Dir == "/" || path == m.Dir || strings.HasPrefix(path, m.Dir+"/")
		if above && len(m.Dir) >= len(best.Dir) { // a later mount on the same directory hides the earlier
			best, ok = m, true
		}
	}
	return best, ok
}

// Remote tells whether a file system's data is on another machine, or may hang for one.
func Remote(fsType string) bool {
	return slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "afs", "glusterfs", "fuse.glusterfs", "fuse.sshfs", "fuse.ceph"}, fsType)
}
