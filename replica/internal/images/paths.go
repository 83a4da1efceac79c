package images

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"trinas/replica/volume"
)

// clean returns a path without leading, trailing and repeated slashes.
func clean(path string) string { return strings.Join(volume.SplitPath(path), "/") }

// lookUp finds a file by its path from the volume's root.
func (im *Service) lookUp(ctx context.Context, v volume.ID, path string) (volume.Attr, error) {
	file, err := volume.ClientOf(im.Do, v).Lookup(ctx, path)
	refused, ok := errors.AsType[*volume.RefusedError](err)
	switch {
	case !ok:
		return file, err
	case refused.Errno == volume.EINVAL:
		return file, fmt.Errorf("%w: give its path from the volume's root", ErrNoImage)
	}
	return file, fmt.Errorf("%w: %q is not there (%v)", ErrNoImage, refused.Name, refused)
}

// filesAt finds images by their paths.
func (im *Service) filesAt(ctx context.Context, volumeName string, paths []string) (volume.ID, []volume.FileRef, error) {
	v, err := im.Cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return 0, nil, err
	}
	if len(paths) == 0 || len(paths) > volume.MaxTogether {
		return 0, nil, fmt.Errorf("name 1 to %d images", volume.MaxTogether)
	}
	files := make([]volume.FileRef, 0, len(paths))
	for _, path := range paths {
		path = clean(path)
		a, err := im.lookUp(ctx, v.ID, path)
		if err == nil && a.Type != volume.Regular {
			err = fmt.Errorf("%w: it is not a regular file", ErrNoImage)
		}
		if err != nil {
			return v.ID, nil, fmt.Errorf("image %s: %w", path, err)
		}
		files = append(files, volume.FileRef{File: a.File, Gen: a.Gen, Path: path})
	}
	return v.ID, files, nil
}

func pathsText(files []volume.FileRef) string {
	var paths []string
	for _, f := range files {
		paths = append(paths, f.Path)
	}
	return strings.Join(paths, ", ")
}
