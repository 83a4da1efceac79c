package images

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"trinas/replica/volume"
)

// A snapshot is not a file. A program that must read it as one, such as a container backup that
// mounts it, opens the snapshot. Opening creates a clone in SnapshotDir. The clone takes no
// space, exists as long as the snapshot does, and is shared by all readers, so there is no close
// operation.

// SnapshotDir is the directory for opened snapshots, in a volume's root.
const SnapshotDir = ".trinas-snapshots"

// openedName matches the file names in SnapshotDir, which consist of the image's file number,
// the creation time and the snapshot's name. A later snapshot of the same name thus gets a
// different path, whatever is left of the earlier one. This matters because Proxmox VE reuses any
// loop device that it finds for a path.
var openedName = regexp.MustCompile(`^[0-9]+-[0-9]+-.`)

func (s *Snapshot) openedAs() string {
	return fmt.Sprintf("%d-%d-%s", s.File, s.Created.UnixNano(), s.Name)
}

// OpenSnapshot returns the path, from the volume's root, of a file with the content that the image
// at path had at a snapshot. See replica.Node.OpenSnapshot.
func (im *Service) OpenSnapshot(ctx context.Context, volumeName, name, path string) (string, error) {
	file, err := im.openSnapshot(ctx, volumeName, name, path)
	if err != nil {
		return "", fmt.Errorf("open snapshot %q in volume %q: %w", name, volumeName, err)
	}
	return file, nil
}

func (im *Service) openSnapshot(ctx context.Context, volumeName, name, path string) (string, error) {
	v, files, err := im.filesAt(ctx, volumeName, []string{path})
	if err != nil {
		return "", err
	}
	all, err := im.Snapshots(ctx, volumeName, "", false)
	if err != nil {
		return "", err
	}
	im.markInherited(ctx, v, files[0].Path, all)
	at := slices.IndexFunc(all, func(s Snapshot) bool {
		return s.Name == name && (s.Inherited || s.File == files[0].File && s.Gen == files[0].Gen)
	})
	if at < 0 {
		return "", im.snapshotError(volume.ENOENT, files[0].Path)
	}
	opened := SnapshotDir + "/" + all[at].openedAs()
	if _, err := im.lookUp(ctx, v, opened); !errors.Is(err, ErrNoImage) {
		return opened, err
	}
	if err := im.MakeDirectories(ctx, volumeName, []string{SnapshotDir}); err != nil {
		return "", err
	}
	source := volume.FileRef{File: all[at].File, Gen: all[at].Gen, Path: files[0].Path}
	if _, err := im.cloneTo(ctx, v, source, name, opened); err != nil && !errors.Is(err, ErrImageExists) {
		return "", err
	}
	return opened, nil
}

// DeleteSnapshots deletes the snapshots that users took of the image at path, in preparation for
// removing the image. See replica.Node.DeleteSnapshots.
func (im *Service) DeleteSnapshots(ctx context.Context, volumeName, path string) error {
	fail := func(err error) error {
		return fmt.Errorf("delete the snapshots of an image of volume %q: %w", volumeName, err)
	}
	v, files, err := im.filesAt(ctx, volumeName, []string{path})
	if err != nil {
		return fail(err)
	}
	all, err := im.Snapshots(ctx, volumeName, files[0].Path, false)
	if err != nil {
		return fail(err)
	}
	var deleted []string
	for _, s := range all {
		if s.File != files[0].File || s.Gen != files[0].Gen || volume.IsAutomatic(s.Name) {
			continue // another file's belongs to an earlier image at this path
		}
		// A snapshot that was deleted concurrently is not an error.
		if err := im.ChangeTogether(ctx, v, volume.DeleteSnapshot, s.Name, files); err != nil && !errors.Is(err, ErrNoSnapshot) {
			return fail(err)
		}
		deleted = append(deleted, s.Name)
	}
	if len(deleted) > 0 {
		im.CloseSnapshots(ctx, volumeName, v)
		im.Log.Info("snapshots were deleted", "event", "snapshot-deleted", "volume", volumeName, "snapshot", strings.Join(deleted, ", "), "image", files[0].Path)
	}
	return nil
}

// CloseSnapshots removes the opened files of deleted snapshots. If it fails, the next deletion of a
// snapshot removes them.
func (im *Service) CloseSnapshots(ctx context.Context, volumeName string, v volume.ID) {
	dir, err := im.lookUp(ctx, v, SnapshotDir)
	if errors.Is(err, ErrNoImage) {
		return
	}
	// List the files before the snapshots, so that a file opened in between is not considered for
	// removal.
	var opened []string
	if err == nil {
		opened, err = im.openedIn(ctx, v, dir)
	}
	var all []Snapshot
	if err == nil && len(opened) > 0 {
		all, err = im.Snapshots(ctx, volumeName, "", false)
	}
	for _, name := range opened {
		if err != nil {
			break
		}
		if slices.ContainsFunc(all, func(s Snapshot) bool { return s.openedAs() == name }) {
			continue
		}
		op, res := volume.Op{Kind: volume.Remove, ID: im.requests.Next(), File: dir.File, Gen: dir.Gen, Name: name}, volume.Result{}
		err = im.Do(ctx, v, &op, &res)
	}
	if err != nil {
		im.Log.Debug("files of deleted snapshots are left: the next deletion of a snapshot removes them", "volume", volumeName, "folder", SnapshotDir, "err", err)
	}
}

// openedIn lists the files of opened snapshots in SnapshotDir.
func (im *Service) openedIn(ctx context.Context, v volume.ID, dir volume.Attr) (opened []string, err error) {
	err = volume.ClientOf(im.Do, v).ReadDir(ctx, dir, func(e *volume.DirEntry) error {
		if e.Attr.Type == volume.Regular && openedName.MatchString(e.Name) {
			opened = append(opened, strings.Clone(e.Name))
		}
		return nil
	})
	return opened, volume.IgnoreRefusal(err)
}
