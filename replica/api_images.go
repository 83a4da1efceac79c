package replica

import (
	"context"

	"trinas/replica/internal/images"
	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// This file has the exported methods about images and their snapshots. internal/images implements
// them.

// Activate makes this node a writer of the image at path. Existing writers remain writers if their
// agents answer the primary (peers/contacts.go), as in a live migration. The others are fenced:
// their outstanding writes are refused, even after they come back. Activate returns once a majority
// has synced the change.
//
// It waits while the volume has no primary, unless this node is cut off from a majority (Service).
// An Unfit node activates no new image while another node could. Errors: ErrNoVolume, ErrNoImage,
// ErrCutOff, ErrUnfit, or the context's error.
func (n *Node) Activate(ctx context.Context, volumeName, path string) error {
	_, err := n.Claim(ctx, volumeName, path)
	return err
}

// Claim is like Activate, and also reports whether the image was already active on this node. A
// caller that changes the image of a stopped guest, on a node other than the one where the guest
// last ran, should deactivate the image afterwards.
func (n *Node) Claim(ctx context.Context, volumeName, path string) (already bool, err error) {
	return n.images.Claim(ctx, volumeName, path)
}

// ClaimForMigration is Claim on the target of a live migration from a host. It fences no node. It returns
// ErrSourceBlocked if the volume does not serve that host, because the migration would hang.
func (n *Node) ClaimForMigration(ctx context.Context, volumeName, path, sourceHost string) (already bool, err error) {
	return n.images.ClaimForMigration(ctx, volumeName, path, sourceHost)
}

// TakeOver is like Claim, but also fences the nodes in from, even if they are reachable. The caller
// must know that nothing uses the image on those nodes. A primary of an older version leaves them
// as writers. TakeOver is for commands that start no guest, so it also works on an Unfit node.
func (n *Node) TakeOver(ctx context.Context, volumeName, path string, from []string) (already bool, err error) {
	return n.images.TakeOver(ctx, volumeName, path, from)
}

// Deactivate undoes Activate, once no guest on this node uses the image. It returns the same errors
// as Activate.
func (n *Node) Deactivate(ctx context.Context, volumeName, path string) error {
	return n.images.Deactivate(ctx, volumeName, path)
}

// Images lists the activated images of a volume according to the local replica, which may lag. It
// returns ErrNoVolume for an unknown volume, and another error if this node has no replica in
// service.
func (n *Node) Images(volumeName string) ([]Image, error) { return n.images.List(volumeName) }

// ImageState asks the volume's primary about an image. Errors: ErrNoVolume, ErrNoImage, or the
// context's error.
func (n *Node) ImageState(ctx context.Context, volumeName, path string) (ImageState, error) {
	return n.images.State(ctx, volumeName, path)
}

// RequireNBD returns an error if a data node of the volume does not support guests' disks over NBD.
// The error names the node.
func (n *Node) RequireNBD(ctx context.Context, id volume.ID) error {
	return n.images.RequireNBD(ctx, id)
}

// RequireBadBlockMarks returns an error unless all data nodes of the volume are known to support a
// Write with volume.Op.Bad. The error names the node.
func (n *Node) RequireBadBlockMarks(ctx context.Context, id volume.ID) error {
	return n.peers.RequireKnownSupport(ctx, id, peers.BadBlockMarks)
}

// Attach assigns a number to a new connection to an image. The connection's mutations carry this
// number (volume.Sender). Of this node's other connections to the image, only those in others
// remain valid. Requests in flight from the rest are refused from now on, wherever they are. Attach
// returns once a majority has synced the change. Errors: ErrNoVolume, ErrNoImage, ErrNotActive,
// ErrShutOut, the context's error, and the errors of RequireNBD.
func (n *Node) Attach(ctx context.Context, id volume.ID, file volume.FileID, gen uint32, others []uint64) (attachment uint64, err error) {
	return n.images.Attach(ctx, id, file, gen, others)
}

// MakeDirectories creates directories in a volume, including their parents, with owner root and mode
// 0755. Existing directories are left unchanged. It returns once a majority has synced them.
// Errors: ErrNoVolume, or the context's error.
func (n *Node) MakeDirectories(ctx context.Context, volumeName string, paths []string) error {
	return n.images.MakeDirectories(ctx, volumeName, paths)
}

// TakeSnapshot creates a named snapshot of the given images, all at the same point in time. Paths
// are relative to the volume's root. It returns once a majority has synced the snapshot. Errors:
// ErrNoVolume, ErrNoImage, ErrSnapshotExists, or the context's error. Exceeded limits and nodes of
// an older version are reported only in the error text.
func (n *Node) TakeSnapshot(ctx context.Context, volumeName, name string, paths []string) error {
	return n.images.TakeSnapshot(ctx, volumeName, name, paths)
}

// SnapshotPart is the files of one volume, for SnapshotAcross.
type SnapshotPart = images.SnapshotPart

// ErrNoCommonMoment means that SnapshotAcross has met a write. It may succeed when it is repeated.
var ErrNoCommonMoment = images.ErrNoCommonMoment

// SnapshotAcross takes snapshots of files in one or more volumes, with a name that is never used again.
// They show one moment: if write B began after write A was acknowledged, they do not have B without A.
// With several parts, the files' writes are held meanwhile, for at most a second.
//
// It returns once a majority of each volume has synced its snapshots. After an error or a crash, some
// or all of them may exist, and must not be used. So the caller has to record its success.
func (n *Node) SnapshotAcross(ctx context.Context, name string, parts []SnapshotPart) error {
	return n.images.SnapshotAcross(ctx, name, parts)
}

// Rollback rolls images back to a snapshot. Their current content is lost. If idle is set, the
// caller asserts that no guest on this node writes to the images, although they may be active here.
// Errors: those of TakeSnapshot, ErrNoSnapshot and ErrImageInUse.
func (n *Node) Rollback(ctx context.Context, volumeName, name string, paths []string, idle bool) error {
	return n.images.Rollback(ctx, volumeName, name, paths, idle)
}

// DeleteSnapshot deletes a snapshot of the given images, which may have been removed. The space is
// reclaimed gradually. It returns the same errors as Rollback.
func (n *Node) DeleteSnapshot(ctx context.Context, volumeName, name string, paths []string) error {
	return n.images.DeleteSnapshot(ctx, volumeName, name, paths)
}

// CloneImage creates a new image at the path to, with the content that the image at path had at a
// snapshot. If snapshot is "", it clones the current content. The two images share the blocks that
// neither has changed. If a snapshot is given, the source image may have been removed. CloneImage
// returns the same errors as Rollback.
func (n *Node) CloneImage(ctx context.Context, volumeName, path, snapshot, to string) error {
	return n.images.Clone(ctx, volumeName, path, snapshot, to)
}

// OpenSnapshot returns the path, from the volume's root, of a file with the content that the image
// at path had at a snapshot. The file must only be read, and is removed with the snapshot. Errors:
// ErrNoVolume, ErrNoImage, ErrNoSnapshot, or the context's error.
func (n *Node) OpenSnapshot(ctx context.Context, volumeName, name, path string) (string, error) {
	return n.images.OpenSnapshot(ctx, volumeName, name, path)
}

// DeleteSnapshots deletes the snapshots that users took of the image at path, in preparation for
// removing the image. Restore points stay. Errors: ErrNoVolume, ErrNoImage, or the context's error.
func (n *Node) DeleteSnapshots(ctx context.Context, volumeName, path string) error {
	return n.images.DeleteSnapshots(ctx, volumeName, path)
}

// Snapshots lists the snapshots of a volume, oldest first. If path is not empty, it lists only
// those of that image. If held is set, it also computes the space that deleting each snapshot would
// reclaim, which takes about a millisecond per GiB. The list reflects everything that was
// acknowledged before the call.
func (n *Node) Snapshots(ctx context.Context, volumeName, path string, held bool) ([]Snapshot, error) {
	return n.images.Snapshots(ctx, volumeName, path, held)
}

// Changes returns a part of the difference between two snapshots of the image at path
// (volume.Volume.Changes). Errors: ErrNoVolume, ErrNoSnapshot, or the context's error.
func (n *Node) Changes(ctx context.Context, volumeName, path, from, to string, offset uint64) (volume.Changes, error) {
	return n.images.Changes(ctx, volumeName, path, from, to, offset)
}

// ChangesBetween is Changes for snapshots of any two files. The zero from stands for an empty file.
func (n *Node) ChangesBetween(ctx context.Context, id volume.ID, from, to volume.SnapshotRef, offset uint64) (volume.Changes, error) {
	return n.images.ChangesBetween(ctx, id, from, to, offset)
}

// SnapshotsNamed is volume.Volume.SnapshotsNamed, as of everything that was acknowledged before the call.
func (n *Node) SnapshotsNamed(ctx context.Context, id volume.ID, prefix string) ([]volume.NamedSnapshot, error) {
	return n.images.SnapshotsNamed(ctx, id, prefix)
}

// ClosestSnapshot is volume.Volume.Closest, as of everything that was acknowledged before the call.
func (n *Node) ClosestSnapshot(ctx context.Context, id volume.ID, to volume.SnapshotRef, names []string) (*volume.NamedSnapshot, error) {
	return n.images.ClosestSnapshot(ctx, id, to, names)
}
