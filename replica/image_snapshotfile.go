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

// A snapshot is no file. Who has to read one as a file, such as a container's backup, which mounts it, has it opened: that makes a clone of
// it in snapshotFolder. The clone takes no room, lasts as long as the snapshot, and is the same for all who read it: nobody closes it.

// snapshotFolder is in a volume's root.
const snapshotFolder = ".trinas-snapshots"

// openedName is how files in snapshotFolder are called, by image, time and name. A later snapshot of the same name has another file, whatever
// was left of the first: Proxmox VE goes on with a loop device that it finds for a path.
var openedName = regexp.MustCompile(`^[0-9]+-[0-9]+-.`)

func (s *Snapshot) openedAs() string {
	return fmt.Sprintf("%d-%d-%s", s.File, s.Created.UnixNano(), s.Name)
}

// OpenSnapshot gives the path, from the volume's root, of a file that holds what the image at path did at a snapshot. It is only to be read,
// and goes with the snapshot. Errors: ErrNoVolume, ErrNoImage, ErrNoSnapshot, ctx's.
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
		return "", n.snapshotError(volume.ENOENT, name, files[0].Path)
	}
	opened := snapshotFolder + "/" + all[at].openedAs()
	if _, err := n.lookUp(ctx, v, opened); !errors.Is(err, ErrNoImage) {
		return opened, err
	}
	if err := n.MakeFolders(ctx, volumeName, []string{snapshotFolder}); err != nil {
		return "", err
	}
	if _, err := n.cloneTo(ctx, v, files[0], name, opened); err != nil && !errors.Is(err, ErrImageExists) {
		return "", err
	}
	return opened, nil
}

// DeleteSnapshots deletes all snapshots of the image at path, as is fit before the image itself goes. Errors: ErrNoVolume, ErrNoImage, ctx's.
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
		if s.File != files[0].File || s.Gen != files[0].Gen {
			continue // of one that was there before
		}
		// One that is gone meanwhile is as it should be.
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

// closeSnapshots removes the files of snapshots that are gone. What it cannot remove now, the next deletion of a snapshot does.
func (n *Node) closeSnapshots(ctx context.Context, volumeName string, v volume.ID) {
	folder, err := n.lookUp(ctx, v, snapshotFolder)
	if errors.Is(err, ErrNoImage) {
		return
	}
	// In this order: what is opened from now on is not looked at.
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
		n.log.Debug("files of deleted snapshots are left: the next deletion of a snapshot removes them", "volume", volumeName, "folder", snapshotFolder, "err", err)
	}
}

// openedIn lists the files of snapshots in snapshotFolder.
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
