package images

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"trinas/replica/volume"
)

// Snapshots outlive their image, and the image's path can be reused. Several snapshots may
// therefore have the same name and path. The address PATH selects the snapshot of the current
// image, or else the newest one. PATH#FILE selects the snapshot of the image with that file number.

// Address returns the path that selects s for cloning or deletion. s must be an element of all.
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

// findSnapshot returns the snapshot that a name and a path select, or nil. all must be sorted
// oldest first.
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

// withSnapshot calls do with the images at paths. If an image was removed or lacks the snapshot, it
// calls do with the images that findSnapshot selects for the name and the paths.
func (im *Service) withSnapshot(ctx context.Context, volumeName, name string, paths []string, do func(volume.ID, []volume.FileRef) error) error {
	v, files, failure := im.filesAt(ctx, volumeName, paths)
	if failure == nil {
		failure = do(v, files)
	}
	if name == "" || !errors.Is(failure, ErrNoImage) && !errors.Is(failure, ErrNoSnapshot) {
		return failure
	}
	all, err := im.Snapshots(ctx, volumeName, "", false)
	if err != nil {
		return err
	}
	files = nil
	for _, path := range paths {
		s := findSnapshot(all, name, clean(path))
		if s == nil {
			return failure
		}
		files = append(files, volume.FileRef{File: s.File, Gen: s.Gen, Path: string(s.Path)})
	}
	return do(v, files)
}
