package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/replica/internal/peers"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// A snapshot or a clone of an image is a single operation, however large the image is (see
// replica/volume). This file resolves the paths that users give, and turns refusals into error
// messages.

// ErrNoSnapshot means that an image has no snapshot of that name.
var ErrNoSnapshot = errors.New("no such snapshot")

// ErrSnapshotExists means that an image already has a snapshot of that name.
var ErrSnapshotExists = errors.New("there is a snapshot of that name already")

// ErrImageExists means that a file already exists at the target path of a clone.
var ErrImageExists = errors.New("there is a file of that name already")

// ErrImageInUse means that a guest may be writing to the image.
var ErrImageInUse = errors.New("the image is active")

// Snapshot describes the content of one image at one point in time.
type Snapshot struct {
	Name string `json:"name"`
	// Path is the image's path from the volume's root, or its former path if it was removed.
	Path      text.Name `json:"path"`
	Removed   bool      `json:"removed,omitempty"` // the image was removed
	Created   time.Time `json:"created"`
	SizeBytes uint64    `json:"size_bytes"`
	// UsedBytes is the size of the allocated blocks, including shared ones.
	UsedBytes uint64 `json:"used_bytes"`
	// WrittenBytes is the data that was written since the image's previous snapshot or clone.
	WrittenBytes uint64 `json:"written_bytes,omitempty"`
	// HeldBytes is the space that deleting the snapshot would reclaim. It is nil unless requested.
	HeldBytes *uint64       `json:"held_bytes,omitempty"`
	File      volume.FileID `json:"file"`
	Gen       uint32        `json:"gen"`
	// Inherited says that the image was a TPM's state by its size, and that the one which has replaced it can use
	// this snapshot. It is set only in the list for one path.
	Inherited bool `json:"inherited,omitempty"`
}

// TakeSnapshot creates a named snapshot of the given images, all at the same point in time. See
// replica.Node.TakeSnapshot.
func (im *Service) TakeSnapshot(ctx context.Context, volumeName, name string, paths []string) error {
	v, files, err := im.filesAt(ctx, volumeName, paths)
	if err == nil {
		err = checkSnapshotName(name)
	}
	if err == nil {
		err = im.Peers.RequireSupport(ctx, v, peers.Snapshots)
	}
	if err == nil {
		err = im.ChangeTogether(ctx, v, volume.Snapshot, name, files)
	}
	if err != nil {
		return fmt.Errorf("snapshot %q in volume %q: %w", name, volumeName, err)
	}
	im.Log.Info("snapshot was made", "event", "snapshot-made", "volume", volumeName, "snapshot", name, "image", pathsText(files))
	return nil
}

// Rollback rolls images back to a snapshot. See replica.Node.Rollback.
func (im *Service) Rollback(ctx context.Context, volumeName, name string, paths []string, idle bool) error {
	v, files, err := im.filesAt(ctx, volumeName, paths)
	if err == nil {
		var release func()
		if release, err = im.claimAll(ctx, volumeName, files, idle); err == nil {
			err = im.ChangeTogether(ctx, v, volume.Rollback, name, files)
			if errors.Is(err, ErrNoSnapshot) && idle && len(files) == 1 { // as the storage plugin asks
				err = im.rollBackToInherited(ctx, volumeName, v, name, files[0])
			}
			release()
		}
	}
	if err != nil {
		return fmt.Errorf("roll back to snapshot %q in volume %q: %w", name, volumeName, err)
	}
	im.Log.Info("image was rolled back to a snapshot", "event", "snapshot-rollback", "volume", volumeName, "snapshot", name, "image", pathsText(files))
	return nil
}

// releaseWait is how long a rollback tries to deactivate the images that it has claimed.
const releaseWait = 5 * time.Second

// claimAll claims images for a rollback, which requires that no other node may write to them.
// release deactivates those that were not active here before.
func (im *Service) claimAll(ctx context.Context, volumeName string, files []volume.FileRef, idle bool) (release func(), err error) {
	var claimed []string
	release = func() {
		// Release even if the caller has given up. Otherwise the image would stay active here and
		// block a rollback on another node.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseWait)
		defer cancel()
		for _, path := range claimed {
			if err := im.Deactivate(ctx, volumeName, path); err != nil {
				im.Log.Debug("an image stays active after a rollback", "image", path, "err", err)
			}
		}
	}
	for _, f := range files {
		// An image without writers needs no claim, because the rollback is refused at apply if
		// another writer exists by then. Without a claim, a crash leaves no stale activation
		// behind.
		if s, err := im.State(ctx, volumeName, f.Path); err == nil && !s.Stale && len(s.Writers) == 0 && !slices.Contains(s.Barred, im.Name) {
			continue
		}
		already, err := im.claim(ctx, volumeName, f.Path, nil)
		if err == nil && already && !idle {
			err = fmt.Errorf("image %s: %w on this node, %s: stop its guest first, or run trinas image deactivate if it has none", f.Path, ErrImageInUse, im.Name)
		}
		if err != nil {
			release()
			return nil, err
		}
		if !already {
			claimed = append(claimed, f.Path)
		}
	}
	return release, nil
}

// DeleteSnapshot deletes a snapshot of the given images, which may have been removed. See
// replica.Node.DeleteSnapshot.
func (im *Service) DeleteSnapshot(ctx context.Context, volumeName, name string, paths []string) error {
	err := im.withSnapshot(ctx, volumeName, name, paths, func(v volume.ID, files []volume.FileRef) error {
		if err := im.ChangeTogether(ctx, v, volume.DeleteSnapshot, name, files); err != nil {
			return err
		}
		im.CloseSnapshots(ctx, volumeName, v)
		im.Log.Info("snapshot was deleted", "event", "snapshot-deleted", "volume", volumeName, "snapshot", name, "image", pathsText(files))
		return nil
	})
	if err != nil {
		return fmt.Errorf("delete snapshot %q in volume %q: %w", name, volumeName, err)
	}
	return nil
}

// Clone creates a new image at the path to, with the content that the image at path had at a
// snapshot. See replica.Node.CloneImage.
func (im *Service) Clone(ctx context.Context, volumeName, path, snapshot, to string) error {
	err := im.withSnapshot(ctx, volumeName, snapshot, []string{path}, func(v volume.ID, files []volume.FileRef) error {
		return im.cloneImage(ctx, v, files[0], snapshot, to)
	})
	if err != nil {
		return fmt.Errorf("clone image %s of volume %q to %s: %w", path, volumeName, to, err)
	}
	im.Log.Info("image was cloned", "event", "image-cloned", "volume", volumeName, "image", path, "snapshot", snapshot, "to", to)
	return nil
}

func (im *Service) cloneImage(ctx context.Context, v volume.ID, f volume.FileRef, snapshot, to string) error {
	if err := im.Peers.RequireSupport(ctx, v, peers.Snapshots); err != nil {
		return err
	}
	a, err := im.cloneTo(ctx, v, f, snapshot, to)
	if err != nil || a.Mode&0o200 != 0 {
		return err
	}
	// The source is a write-protected template, so make the clone writable.
	mode := a.Mode&0o440 | 0o200
	op, res := volume.Op{Kind: volume.SetAttr, ID: im.requests.Next(), File: a.File, Gen: a.Gen, Set: volume.SetAttrs{Mode: &mode}}, volume.Result{}
	if err := im.Do(ctx, v, &op, &res); err != nil || res.Err == volume.OK {
		return err
	}
	return fmt.Errorf("the clone exists, but is still read-only (errno %d): make it writable with chmod u+w", res.Err)
}

// cloneTo clones f to the path to, as of a snapshot, or with its current content if snapshot is "".
func (im *Service) cloneTo(ctx context.Context, v volume.ID, f volume.FileRef, snapshot, to string) (volume.Attr, error) {
	parts := volume.SplitPath(to)
	if len(parts) == 0 {
		return volume.Attr{}, errors.New("name the new image, by its path from the volume's root")
	}
	dir, err := im.lookUp(ctx, v, strings.Join(parts[:len(parts)-1], "/"))
	if err != nil {
		return volume.Attr{}, fmt.Errorf("its directory: %w", err)
	}
	op := volume.Op{Kind: volume.Clone, ID: im.requests.Next(), File: f.File, Gen: f.Gen, Name: snapshot,
		File2: dir.File, Gen2: dir.Gen, Name2: parts[len(parts)-1]}
	var res volume.Result
	if err := im.Do(ctx, v, &op, &res); err != nil {
		return volume.Attr{}, err
	}
	switch res.Err {
	case volume.OK:
		return res.Obj.After, nil
	case volume.EEXIST:
		return volume.Attr{}, fmt.Errorf("%w: choose another one, or remove it first", ErrImageExists)
	case volume.ENOENT:
		return volume.Attr{}, fmt.Errorf("%w: the image has none of the name %q (see trinas image snapshots)", ErrNoSnapshot, snapshot)
	}
	return volume.Attr{}, im.snapshotError(res.Err, f.Path)
}

// ChangeTogether applies one operation atomically to all files.
func (im *Service) ChangeTogether(ctx context.Context, v volume.ID, kind volume.Kind, name string, files []volume.FileRef) error {
	op := volume.Op{Kind: kind, ID: im.requests.Next(), Name: name, Files: files}
	var res volume.Result
	if err := im.Do(ctx, v, &op, &res); err != nil {
		return err
	}
	if res.Err == volume.OK {
		return nil
	}
	at := max(0, slices.IndexFunc(files, func(f volume.FileRef) bool { return res.Obj.Known && f.File == res.Obj.After.File }))
	return im.snapshotError(res.Err, files[at].Path)
}

// snapshotError converts the errno of a snapshot operation into an error that explains the cause.
func (im *Service) snapshotError(errno volume.Errno, path string) error {
	var err error
	switch limit := errno.Limit(); {
	case limit != "":
		err = errors.New(limit)
	case errno == volume.EEXIST:
		err = fmt.Errorf("%w: delete it first, or choose another name", ErrSnapshotExists)
	case errno == volume.ENOENT || errno == volume.ESTALE:
		err = fmt.Errorf("%w: see trinas image snapshots", ErrNoSnapshot)
	case errno == volume.EFENCED:
		err = fmt.Errorf("%w on another node (trinas image list says where): stop its guest first, or run trinas image deactivate there if it has none", ErrImageInUse)
	case errno == volume.ENOSPC:
		err = errors.New("the volume has no free space: delete something in it, raise its quota, or free space on the nodes that trinas status names")
	default:
		err = fmt.Errorf("the volume refuses it: %w", syscall.Errno(errno))
	}
	return fmt.Errorf("image %s: %w", path, err)
}

// maxSnapshotName is long enough for the text that Proxmox adds around a snapshot's name.
const maxSnapshotName = 128

// checkSnapshotName rejects names that cannot be used in a path, a command or a table.
func checkSnapshotName(name string) error {
	ok := name != "" && len(name) <= maxSnapshotName && name != "." && name != ".."
	for _, r := range name {
		ok = ok && (r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_.:@+", r))
	}
	if !ok || strings.HasPrefix(name, "-") {
		return fmt.Errorf("a snapshot's name has 1 to %d letters, digits, '-', '_', '.', ':', '@' and '+', and does not begin with '-'", maxSnapshotName)
	}
	return nil
}
