package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/volume"
)

// Snapshots outlive their image, and its path can be used again. So several snapshots may have the
// same name and path. PATH means that of the present image, or else the newest. PATH#FILE means that
// of the image with this file number.

// Address gives the path by which s, which is one of all, is cloned or deleted.
func (s *Snapshot) Address(all []Snapshot) string {
	if !s.Removed {
		return string(s.Path)
	}
	if meant := findSnapshot(all, s.Name, string(s.Path)); meant != nil && meant.File != s.File {
		return s.numbered()
	}
	return string(s.Path)
}

func (s *Snapshot) numbered() string { return fmt.Sprintf("%s#%d", string(s.Path), s.File) }

// findSnapshot gives the snapshot that a name and a path mean, nil if there is none. all has the oldest first.
func findSnapshot(all []Snapshot, name, path string) (found *Snapshot) {
	for i := range all {
		switch s := &all[i]; {
		case s.Name != name:
		case string(s.Path) == path && !s.Removed:
			return s
		case string(s.Path) == path, strings.HasPrefix(path, string(s.Path)) && s.numbered() == path:
			found = s
		}
	}
	return found
}

// withSnapshot runs do on the images at paths. If one is gone or lacks the snapshot, it runs do again on
// the images that the name and the paths mean.
func (n *Node) withSnapshot(ctx context.Context, volumeName, name string, paths []string, do func(volume.ID, []volume.FileRef) error) error {
	v, files, failure := n.filesAt(ctx, volumeName, paths)
	if failure == nil {
		failure = do(v, files)
	}
	if name == "" || !errors.Is(failure, ErrNoImage) && !errors.Is(failure, ErrNoSnapshot) {
		return failure
	}
	all, err := n.Snapshots(ctx, volumeName, "", false)
	if err != nil {
		return err
	}
	files = nil
	for _, path := range paths {
		s := findSnapshot(all, name, strings.Join(slices.Collect(names(path)), "/"))
		if s == nil {
			return failure
		}
		files = append(files, volume.FileRef{File: s.File, Gen: s.Gen, Path: string(s.Path)})
	}
	return do(v, files)
}
