package replica

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"trinas/replica/text"
	"trinas/replica/volume"
)

// Snapshots of images, and clones, are one operation each, however large the image (replica/volume, image_snapshot.go). This file finds the
// files that people name, and says what is in the way.

// ErrNoSnapshot: an image has no snapshot of that name.
var ErrNoSnapshot = errors.New("no such snapshot")

// ErrSnapshotExists: an image has a snapshot of that name already.
var ErrSnapshotExists = errors.New("there is a snapshot of that name already")

// ErrImageExists: there is a file where a clone is to be made.
var ErrImageExists = errors.New("there is a file of that name already")

// ErrImageInUse: a guest may be writing to the image.
var ErrImageInUse = errors.New("the image is active")

// Snapshot is what one image held at one moment.
type Snapshot struct {
	Name      string        `json:"name"`
	Path      text.Name     `json:"path"`              // of the image, from the volume's root; where it was, if it is gone
	Removed   bool          `json:"removed,omitempty"` // the image is gone
	Created   time.Time     `json:"created"`
	SizeBytes uint64        `json:"size_bytes"`
	UsedBytes uint64        `json:"used_bytes"`           // of its blocks that are no holes, shared ones too
	HeldBytes *uint64       `json:"held_bytes,omitempty"` // what its deletion would give back; nil: nobody has asked
	File      volume.FileID `json:"file"`
	Gen       uint32        `json:"gen"`
}

// requestNumbers give operations of the node's own an id, so that one that is sent again takes effect once.
type requestNumbers struct {
	once   sync.Once
	client uint64
	last   atomic.Uint32
}

func (r *requestNumbers) next() volume.RequestID {
	r.once.Do(func() { r.client = randomNumber() })
	return volume.RequestID{Client: r.client, XID: r.last.Add(1)}
}

// TakeSnapshot keeps what these images hold now under a name, all as of the same moment. Paths count from the volume's root. Returns once
// a majority has synced it. Errors: ErrNoVolume, ErrNoImage, ErrSnapshotExists, ctx's; limits, and nodes of an older version, by their text.
func (n *Node) TakeSnapshot(ctx context.Context, volumeName, name string, paths []string) error {
	v, files, err := n.filesAt(ctx, volumeName, paths)
	if err == nil {
		err = checkSnapshotName(name)
	}
	if err == nil {
		err = n.knowSnapshots(ctx, v)
	}
	if err == nil {
		err = n.changeTogether(ctx, v, volume.Snapshot, name, files)
	}
	if err != nil {
		return fmt.Errorf("snapshot %q in volume %q: %w", name, volumeName, err)
	}
	n.log.Info("snapshot was made", "event", "snapshot-made", "volume", volumeName, "snapshot", name, "image", pathsText(files))
	return nil
}

// Rollback has images become what they were at a snapshot; what they hold now is lost. idle: the caller knows that no guest of this node
// writes to them, although they may be active here. Errors as of TakeSnapshot, ErrNoSnapshot, ErrImageInUse.
func (n *Node) Rollback(ctx context.Context, volumeName, name string, paths []string, idle bool) error {
	v, files, err := n.filesAt(ctx, volumeName, paths)
	if err == nil {
		var release func()
		if release, err = n.claimAll(ctx, volumeName, files, idle); err == nil {
			err = n.changeTogether(ctx, v, volume.Rollback, name, files)
			release()
		}
	}
	if err != nil {
		return fmt.Errorf("roll back to snapshot %q in volume %q: %w", name, volumeName, err)
	}
	n.log.Info("image is what it was at a snapshot", "event", "snapshot-rollback", "volume", volumeName, "snapshot", name, "image", pathsText(files))
	return nil
}

// releaseWait is how long a rollback tries to give an image back.
const releaseWait = 5 * time.Second

// claimAll makes this node the only one that may write to images; release gives back what was not active here before.
func (n *Node) claimAll(ctx context.Context, volumeName string, files []volume.FileRef, idle bool) (release func(), err error) {
	var claimed []string
	release = func() {
		// Also when the caller has given up: the image would stay active here, in the way of a rollback on another node.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseWait)
		defer cancel()
		for _, path := range claimed {
			if err := n.Deactivate(ctx, volumeName, path); err != nil {
				n.log.Debug("an image stays active after a rollback", "image", path, "err", err)
			}
		}
	}
	for _, f := range files {
		// The log refuses a rollback under another writer. Without a claim, a crash leaves none behind.
		if s, err := n.ImageState(ctx, volumeName, f.Path); err == nil && !s.Stale && len(s.Writers) == 0 && !slices.Contains(s.Barred, n.Name()) {
			continue
		}
		already, err := n.Claim(ctx, volumeName, f.Path)
		if err == nil && already && !idle {
			err = fmt.Errorf("image %s: %w on this node, %s: stop its guest first, or run trinas image deactivate if it has none", f.Path, ErrImageInUse, n.identity.Name)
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

// DeleteSnapshot deletes a snapshot of images, which may be gone; the room comes back by and by. Errors as of Rollback.
func (n *Node) DeleteSnapshot(ctx context.Context, volumeName, name string, paths []string) error {
	err := n.withSnapshot(ctx, volumeName, name, paths, func(v volume.ID, files []volume.FileRef) error {
		if err := n.changeTogether(ctx, v, volume.DeleteSnapshot, name, files); err != nil {
			return err
		}
		n.closeSnapshots(ctx, volumeName, v)
		n.log.Info("snapshot was deleted", "event", "snapshot-deleted", "volume", volumeName, "snapshot", name, "image", pathsText(files))
		return nil
	})
	if err != nil {
		return fmt.Errorf("delete snapshot %q in volume %q: %w", name, volumeName, err)
	}
	return nil
}

// CloneImage makes a new image at path to, which holds what the one at path does, or did at a snapshot ("": now). They share what neither has
// changed. With a snapshot the image may be gone. Errors as of Rollback.
func (n *Node) CloneImage(ctx context.Context, volumeName, path, snapshot, to string) error {
	err := n.withSnapshot(ctx, volumeName, snapshot, []string{path}, func(v volume.ID, files []volume.FileRef) error {
		return n.cloneImage(ctx, v, files[0], snapshot, to)
	})
	if err != nil {
		return fmt.Errorf("clone image %s of volume %q to %s: %w", path, volumeName, to, err)
	}
	n.log.Info("image was cloned", "event", "image-cloned", "volume", volumeName, "image", path, "snapshot", snapshot, "to", to)
	return nil
}

func (n *Node) cloneImage(ctx context.Context, v volume.ID, f volume.FileRef, snapshot, to string) error {
	if err := n.knowSnapshots(ctx, v); err != nil {
		return err
	}
	a, err := n.cloneTo(ctx, v, f, snapshot, to)
	if err != nil || a.Mode&0o200 != 0 {
		return err
	}
	// It is of a template, which is protected against being written to.
	mode := a.Mode&0o440 | 0o200
	op, res := volume.Op{Kind: volume.SetAttr, ID: n.requests.next(), File: a.File, Gen: a.Gen, Set: volume.SetAttrs{Mode: &mode}}, volume.Result{}
	return n.Do(ctx, v, &op, &res)
}

// cloneTo makes a file at path to of what another one holds, or did at a snapshot ("": now).
func (n *Node) cloneTo(ctx context.Context, v volume.ID, f volume.FileRef, snapshot, to string) (volume.Attr, error) {
	parts := slices.Collect(names(to))
	if len(parts) == 0 {
		return volume.Attr{}, errors.New("name the new image, by its path from the volume's root")
	}
	dir, err := n.lookUp(ctx, v, strings.Join(parts[:len(parts)-1], "/"))
	if err != nil {
		return volume.Attr{}, fmt.Errorf("its directory: %w", err)
	}
	op := volume.Op{Kind: volume.Clone, ID: n.requests.next(), File: f.File, Gen: f.Gen, Name: snapshot,
		File2: dir.File, Gen2: dir.Gen, Name2: parts[len(parts)-1]}
	var res volume.Result
	if err := n.Do(ctx, v, &op, &res); err != nil {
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
	return volume.Attr{}, n.snapshotError(res.Err, snapshot, f.Path)
}

// changeTogether has one operation done to all files, or to none.
func (n *Node) changeTogether(ctx context.Context, v volume.ID, kind volume.Kind, name string, files []volume.FileRef) error {
	op := volume.Op{Kind: kind, ID: n.requests.next(), Name: name, Files: files}
	var res volume.Result
	if err := n.Do(ctx, v, &op, &res); err != nil {
		return err
	}
	if res.Err == volume.OK {
		return nil
	}
	at := max(0, slices.IndexFunc(files, func(f volume.FileRef) bool { return res.Obj.Known && f.File == res.Obj.After.File }))
	return n.snapshotError(res.Err, name, files[at].Path)
}

// snapshotError says what is in the way.
func (n *Node) snapshotError(errno volume.Errno, name, path string) error {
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
		err = errors.New("the volume has no free space: delete something in it, or free space on the nodes that trinas status names")
	default:
		err = fmt.Errorf("the volume refuses it: %w", syscall.Errno(errno))
	}
	return fmt.Errorf("image %s: %w", path, err)
}

// maxSnapshotName leaves room for what Proxmox puts around a snapshot's name.
const maxSnapshotName = 128

// checkSnapshotName refuses names that cannot stand in a path, a command or a table.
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

// knowSnapshots refuses while a node that keeps the volume does not know snapshots.
func (n *Node) knowSnapshots(ctx context.Context, id volume.ID) error {
	return n.requireSupport(ctx, id, featureSnapshots)
}

// lookUp finds a file by its path from the volume's root.
func (n *Node) lookUp(ctx context.Context, v volume.ID, path string) (volume.Attr, error) {
	at := volume.Attr{File: volume.RootID, Gen: 1, Type: volume.Directory}
	for name := range names(path) {
		if name == "." || name == ".." {
			return at, fmt.Errorf("%w: give its path from the volume's root", ErrNoImage)
		}
		op, res := volume.Op{Kind: volume.Lookup, File: at.File, Gen: at.Gen, Name: name}, volume.Result{}
		if err := n.Do(ctx, v, &op, &res); err != nil {
			return at, err
		}
		if res.Err != volume.OK {
			return at, fmt.Errorf("%w: %q is not there (errno %d)", ErrNoImage, name, res.Err)
		}
		at = res.Obj.After
	}
	return at, nil
}

// filesAt finds images by their paths.
func (n *Node) filesAt(ctx context.Context, volumeName string, paths []string) (volume.ID, []volume.FileRef, error) {
	v, err := n.findVolume(ctx, volumeName)
	if err != nil {
		return 0, nil, err
	}
	if len(paths) == 0 || len(paths) > volume.MaxTogether {
		return 0, nil, fmt.Errorf("name 1 to %d images", volume.MaxTogether)
	}
	files := make([]volume.FileRef, 0, len(paths))
	for _, path := range paths {
		path = strings.Join(slices.Collect(names(path)), "/")
		a, err := n.lookUp(ctx, v.ID, path)
		if err == nil && a.Type != volume.Regular {
			err = fmt.Errorf("%w: it is no regular file", ErrNoImage)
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

// snapshotsAsked is the body of callSnapshots.
type snapshotsAsked struct {
	Path text.Name `json:"path"`
	Held bool      `json:"held"`
}

// Snapshots lists the snapshots of a volume, the oldest first; path: only those of this image. held: with what the deletion of each would give back,
// which takes about a millisecond for each GiB. It has everything that was acknowledged before the call.
func (n *Node) Snapshots(ctx context.Context, volumeName, path string, held bool) ([]Snapshot, error) {
	v, err := n.findVolume(ctx, volumeName)
	if err != nil {
		return nil, err
	}
	if n.IsWitness() {
		return nil, ErrWitness
	}
	ask := snapshotsAsked{Path: text.Name(strings.Join(slices.Collect(names(path)), "/")), Held: held}
	if g := n.group(uint64(v.ID)); g != nil && g.Volume != nil {
		return g.snapshots(ctx, ask)
	}
	body, err := json.Marshal(ask)
	if err != nil {
		return nil, err
	}
	for try := 0; ; try++ {
		for _, id := range v.Replicas {
			raw, err := n.net.Call(ctx, id, binary.LittleEndian.AppendUint64([]byte{callSnapshots}, uint64(v.ID)), body)
			if err != nil {
				continue
			}
			var out []Snapshot
			if err := json.Unmarshal(raw, &out); err != nil {
				return nil, fmt.Errorf("node %s answers what is no list of snapshots: %w", n.nameOf(id), err)
			}
			return out, nil
		}
		if err := n.pause(ctx, nil, try); err != nil {
			return nil, fmt.Errorf("no node with a replica of volume %q answers: %w", volumeName, err)
		}
	}
}

// answerSnapshots answers another node.
func (n *Node) answerSnapshots(ctx context.Context, req, reply []byte) ([]byte, error) {
	if len(req) < 9 {
		return nil, errors.New("call is too short")
	}
	g := n.group(binary.LittleEndian.Uint64(req[1:]))
	if g == nil || g.Volume == nil {
		return nil, fmt.Errorf("%w here", ErrNoVolume)
	}
	var ask snapshotsAsked
	if err := json.Unmarshal(req[9:], &ask); err != nil {
		return nil, err
	}
	list, err := g.snapshots(ctx, ask)
	if err != nil {
		return nil, err
	}
	raw, err := json.Marshal(list)
	return append(reply, raw...), err
}

// snapshots lists what this replica has, once it has all that was acknowledged.
func (g *replica) snapshots(ctx context.Context, ask snapshotsAsked) ([]Snapshot, error) {
	if err := g.CatchUp(ctx); err != nil {
		return nil, err
	}
	out := []Snapshot{}
	for _, s := range g.Volume.Snapshots() {
		if ask.Path != "" && string(ask.Path) != s.Path {
			continue
		}
		one := Snapshot{Name: s.Name, Path: text.Name(s.Path), Removed: s.Removed, Created: time.Unix(0, s.Created).UTC(),
			SizeBytes: s.SizeBytes, UsedBytes: s.UsedBytes, File: s.File, Gen: s.Gen}
		if ask.Held {
			held := g.Volume.ExclusiveBytes(volume.FileRef{File: s.File, Gen: s.Gen}, s.Name)
			one.HeldBytes = &held
		}
		out = append(out, one)
	}
	return out, nil
}
