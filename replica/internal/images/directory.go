package images

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/volume"
)

// Limits on the arguments of MakeDirectories.
const (
	maxDirectories    = 64
	maxDirectoryDepth = 16
)

// MakeDirectories creates directories in a volume, including their parents, with owner root and
// mode 0755. See replica.Node.MakeFolders.
func (im *Service) MakeDirectories(ctx context.Context, volumeName string, paths []string) error {
	v, err := im.Cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return err
	}
	if len(paths) > maxDirectories {
		return fmt.Errorf("volume %q: more than %d directories at once", volumeName, maxDirectories)
	}
	for _, path := range paths {
		if err := im.makeDirectory(ctx, v.ID, path); err != nil {
			return fmt.Errorf("directory %s of volume %q: %w", path, volumeName, err)
		}
	}
	return nil
}

func (im *Service) makeDirectory(ctx context.Context, v volume.ID, path string) error {
	if names := volume.SplitPath(path); len(names) > maxDirectoryDepth || slices.Contains(names, ".") || slices.Contains(names, "..") {
		return fmt.Errorf("give its path from the volume's root, without . and .., at most %d deep", maxDirectoryDepth)
	}
	_, err := volume.ClientOf(im.Do, v).MkdirAll(ctx, path, 0o755)
	refused, ok := errors.AsType[*volume.RefusedError](err)
	switch {
	case !ok:
		return err
	case refused.Errno == volume.ENOTDIR:
		return fmt.Errorf("%q exists and is not a directory", refused.Name)
	}
	return fmt.Errorf("%q cannot be made: %w", refused.Name, refused)
}
