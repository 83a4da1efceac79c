package replica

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
// mounts it, opens the snapshot. Opening creates a clone in snapshotDir. The clone takes no
// space, exists as long as the snapshot does, and is shared by all readers, so there is no close
// operation.

// snapshotDir is the directory for opened snapshots, in a volume's root.
const snapshotDir = ".trinas-snapshots"

// openedName matches the file names in snapshotDir, which consist of the image's file number,
// the creation time and the snapshot's name. A later snapshot of the same name thus gets a
// different path, whatever is left of the earlier one. This matters because Proxmox VE reuses any
// loop device that it finds for a path.
var openedName = regexp.MustCompile(`^[0-9]+-[0-9]+-.`)

func (s *Snapshot) openedAs() string {
	return fmt.Sprintf("%d-%d-%s", s.File, s.Created.UnixNano(), s.Name)
}

// OpenSnapshot returns the path, from the volume's root, of a file with the content that the image
// at path had at a snapshot. The file must only be read, and is removed with the snapshot. Errors:
// ErrNoVolume, ErrNoImage, ErrNoSnapshot, or the context's error.
func (n *Node) OpenSnapshot(ctx context.Context, volumeName, name, path string) (string, error) {
	file, err := n.openSnapshot(ctx, volumeName, name, path)
	if err != nil {
		return "", fmt.Errorf("open snapshot %q in volume %q: %w", name, volumeName, err)
	}
	return file, nil
}

func (n *Node) openSnapshot(ctx context.Context, volumeName, name, path string) (string, error) {
	v, files, err := n.filesAt(ctx, volumeName, []string{path})
	if err != nil {
		return "", err
	}
	all, err := n.Snapshots(ctx, volumeName, "", false)
	if err != nil {
		return "", err
	}
	at := slices.IndexFunc(all, func(s Snapshot) bool { return s.File == files[0].File && s.Gen == files[0].Gen && s.Name == name })
	if at < 0 {
		return "", n.snapshotError(volume.ENOENT, files[0].Path)
	}
	opened := snapshotDir + "/" + all[at].openedAs()
	if _, err := n.lookUp(ctx, v, opened); !errors.Is(err, ErrNoImage) {
		return opened, err
	}
	if err := n.MakeFolders(ctx, volumeName, []string{snapshotDir}); err != nil {
		return "", err
	}
	if _, err := n.cloneTo(ctx, v, files[0], name, opened); err != nil && !errors.Is(err, ErrImageExists) {
		return "", err
	}
	return opened, nil
}

// DeleteSnapshots deletes the snapshots that users took of the image at path, in preparation for
// removing the image. Restore points stay. Errors: ErrNoVolume, ErrNoImage, or the context's error.
func (n *Node) DeleteSnapshots(ctx context.Context, volumeName, path string) error {
	fail := func(err error) error {
		return fmt.Errorf("delete the snapshots of an image of volume %q: %w", volumeName, err)
	}
	v, files, err := n.filesAt(ctx, volumeName, []string{path})
	if err != nil {
		return fail(err)
	}
	all, err := n.Snapshots(ctx, volumeName, files[0].Path, false)
	if err != nil {
		return fail(err)
	}
	var deleted []string
	for _, s := range all {
		if s.File != files[0].File || s.Gen != files[0].Gen || volume.IsAutomatic(s.Name) {
			continue // another file's belongs to an earlier image at this path
		}
		// A snapshot that was deleted concurrently is not an error.
		if err := n.changeTogether(ctx, v, volume.DeleteSnapshot, s.Name, files); err != nil && !errors.Is(err, ErrNoSnapshot) {
			return fail(err)
		}
		deleted = append(deleted, s.Name)
	}
	if len(deleted) > 0 {
		n.closeSnapshots(ctx, volumeName, v)
		n.log.Info("snapshots were deleted", "event", "snapshot-deleted", "volume", volumeName, "snapshot", strings.Join(deleted, ", "), "image", files[0].Path)
	}
	return nil
}

// closeSnapshots removes the opened files of deleted snapshots. If it fails, the next deletion of a
// snapshot removes them.
func (n *Node) closeSnapshots(ctx context.Context, volumeName string, v volume.ID) {
	folder, err := n.lookUp(ctx, v, snapshotDir)
	if errors.Is(err, ErrNoImage) {
		return
	}
	// List the files before the snapshots, so that a file opened in between is not considered for
	// removal.
	var opened []string
	if err == nil {
		opened, err = n.openedIn(ctx, v, folder)
	}
	var all []Snapshot
	if err == nil && len(opened) > 0 {
		all, err = n.Snapshots(ctx, volumeName, "", false)
	}
	for _, name := range opened {
		if err != nil {
			break
		}
		if slices.ContainsFunc(all, func(s Snapshot) bool { return s.openedAs() == name }) {
			continue
		}
		op, res := volume.Op{Kind: volume.Remove, ID: n.requests.next(), File: folder.File, Gen: folder.Gen, Name: name}, volume.Result{}
		err = n.Do(ctx, v, &op, &res)
	}
	if err != nil {
		n.log.Debug("files of deleted snapshots are left: the next deletion of a snapshot removes them", "volume", volumeName, "folder", snapshotDir, "err", err)
	}
}

// openedIn lists the files of opened snapshots in snapshotDir.
func (n *Node) openedIn(ctx context.Context, v volume.ID, folder volume.Attr) (opened []string, err error) {
	op := volume.Op{Kind: volume.ReadDir, File: folder.File, Gen: folder.Gen, Count: 1024, Size: 256 << 10}
	for {
		var res volume.Result
		if err := n.Do(ctx, v, &op, &res); err != nil || res.Err != volume.OK {
			return opened, err
		}
		for _, e := range res.Entries {
			op.Offset = e.Cookie
			if e.Attr.Type == volume.Regular && openedName.MatchString(e.Name) {
				opened = append(opened, strings.Clone(e.Name))
			}
		}
		if res.EOF || len(res.Entries) == 0 {
			return opened, nil
		}
	}
}
