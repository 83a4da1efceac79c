package images

import (
	"context"
	"fmt"
	"syscall"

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
	fail := func(path, why string, a ...any) error {
		return fmt.Errorf("directory %s of volume %q: "+why, append([]any{path, volumeName}, a...)...)
	}
	v, err := im.Cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return err
	}
	if len(paths) > maxDirectories {
		return fmt.Errorf("volume %q: more than %d directories at once", volumeName, maxDirectories)
	}
	for _, path := range paths {
		at, depth := volume.Attr{File: volume.RootID, Gen: 1}, 0
		for name := range names(path) {
			if depth++; name == "." || name == ".." || depth > maxDirectoryDepth {
				return fail(path, "give its path from the volume's root, without . and .., at most %d deep", maxDirectoryDepth)
			}
			next, errno, err := im.makeDirectory(ctx, v.ID, at, name)
			switch {
			case err != nil:
				return fail(path, "%w", err)
			case errno != volume.OK:
				return fail(path, "%q cannot be made: %w", name, syscall.Errno(errno))
			case next.Type != volume.Directory:
				return fail(path, "%q exists and is not a directory", name)
			}
			at = next
		}
	}
	return nil
}

// makeDirectory creates one directory, or returns the existing file of that name.
func (im *Service) makeDirectory(ctx context.Context, id volume.ID, in volume.Attr, name string) (volume.Attr, volume.Errno, error) {
	mode := uint32(0o755)
	lookup := volume.Op{Kind: volume.Lookup, File: in.File, Gen: in.Gen, Name: name}
	for { // terminates: after EEXIST the lookup finds the directory created concurrently
		op, res := lookup, volume.Result{}
		if err := im.Do(ctx, id, &op, &res); err != nil || res.Err != volume.ENOENT {
			return res.Obj.After, res.Err, err
		}
		op = volume.Op{Kind: volume.MkDir, File: in.File, Gen: in.Gen, Name: name, Set: volume.SetAttrs{Mode: &mode}}
		res = volume.Result{}
		if err := im.Do(ctx, id, &op, &res); err != nil || res.Err != volume.EEXIST {
			return res.Obj.After, res.Err, err
		}
	}
}
