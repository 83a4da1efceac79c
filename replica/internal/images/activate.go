package images

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/internal/catalog"
	"trinas/replica/volume"
)

// ErrCutOff means that this node has not reached a majority of a volume's replicas for a while.
// Other nodes may be serving the volume.
var ErrCutOff = errors.New("this node is cut off")

// ErrNoImage means that the file does not exist in the volume, or cannot be a guest's disk.
var ErrNoImage = errors.New("no such image")

// ErrUnfit means that this node's health is Unfit and other nodes can serve the volume.
var ErrUnfit = errors.New("this node is unfit")

// Image is a file that nodes have activated.
type Image struct {
	Path    string   `json:"path"`    // relative to the volume's root
	Writers []string `json:"writers"` // nodes on which it is active; they may write it
	Barred  []string `json:"barred"`  // fenced nodes; they must activate it again to write it
}

// Claim activates an image, and reports whether it was already active on this node. See
// replica.Node.Claim.
func (im *Service) Claim(ctx context.Context, volumeName, path string) (already bool, err error) {
	if err := im.checkFit(ctx, volumeName, path); err != nil {
		return false, err
	}
	// Without a list of nodes, a primary of release 0.7.0 would lift the fences of a start that fails.
	return im.claim(ctx, volumeName, path, im.nodesExcept(nil))
}

// checkFit returns ErrUnfit if this node should not start the guest of an image.
func (im *Service) checkFit(ctx context.Context, volumeName, path string) error {
	if why := im.UnfitFor(volumeName); why != "" && !im.hasActive(ctx, volumeName, path) {
		return fmt.Errorf("image %s: %w: %s", path, ErrUnfit, why)
	}
	return nil
}

// TakeOver activates an image for a command that starts no guest, and fences the nodes in from. See
// replica.Node.TakeOver.
func (im *Service) TakeOver(ctx context.Context, volumeName, path string, from []string) (already bool, err error) {
	return im.claim(ctx, volumeName, path, im.nodesExcept(from))
}

// nodesExcept returns this node, and all others that have none of the names.
func (im *Service) nodesExcept(names []string) []uint16 {
	nodes := []uint16{uint16(im.Self)}
	for _, m := range im.Cluster.State().Nodes {
		if m.ID != im.Self && !slices.Contains(names, m.Name) {
			nodes = append(nodes, uint16(m.ID))
		}
	}
	return nodes
}

// claim activates an image. Only the nodes in keep may remain writers.
func (im *Service) claim(ctx context.Context, volumeName, path string, keep []uint16) (already bool, err error) {
	err = im.UnlessCutOff(ctx, volumeName, func(ctx context.Context) (err error) {
		already, err = im.changeImage(ctx, volume.Op{Kind: volume.Activate, Nodes: keep}, volumeName, path)
		return err
	})
	if errors.Is(err, ErrCutOff) {
		return false, fmt.Errorf("image %s: %w", path, err)
	}
	return already, err
}

// hasActive reports whether an image is active on this node, according to the local replica. Without
// one, it asks the primary. After an error the image counts as inactive.
func (im *Service) hasActive(ctx context.Context, volumeName, path string) bool {
	path = clean(path)
	images, err := im.List(volumeName)
	if err != nil {
		var s ImageState
		err = im.UnlessCutOff(ctx, volumeName, func(ctx context.Context) (err error) {
			s, err = im.State(ctx, volumeName, path)
			return err
		})
		return err == nil && slices.Contains(s.Writers, im.Name)
	}
	return slices.ContainsFunc(images, func(i Image) bool {
		return i.Path == path && slices.Contains(i.Writers, im.Name)
	})
}

// Deactivate undoes Claim, once no guest on this node uses the image. See
// replica.Node.Deactivate.
func (im *Service) Deactivate(ctx context.Context, volumeName, path string) error {
	_, err := im.changeImage(ctx, volume.Op{Kind: volume.Deactivate}, volumeName, path)
	return err
}

// changeImage applies op to an image. was reports whether the image was active on this node before.
func (im *Service) changeImage(ctx context.Context, op volume.Op, volumeName, path string) (was bool, err error) {
	fail := func(err error) (bool, error) {
		return false, fmt.Errorf("image %s of volume %q: %w", path, volumeName, err)
	}
	v, err := im.Cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return fail(err)
	}
	at, err := im.lookUp(ctx, v.ID, path)
	if err != nil {
		return fail(err)
	}
	var res volume.Result
	op.File, op.Gen = at.File, at.Gen
	if err := im.Do(ctx, v.ID, &op, &res); err != nil {
		return fail(err)
	}
	if res.Err != volume.OK {
		return fail(fmt.Errorf("%w: it is not a regular file (errno %d)", ErrNoImage, res.Err))
	}
	if op.Kind == volume.Deactivate {
		im.activations.remove(v.ID, op.File)
		im.Log.Info("image is no longer active on this node", "event", "image-inactive", "volume", volumeName, "image", path)
		return true, nil
	}
	im.fenced.forget(v.ID, op.File)
	im.activations.add(v.ID, volume.FileRef{File: op.File, Gen: op.Gen, Path: clean(path)})
	im.Log.Info("image is active on this node", "event", "image-active", "volume", volumeName, "image", path)
	return res.Count == 1, nil
}

// List lists the activated images of a volume according to the local replica, which may lag. See
// replica.Node.Images.
func (im *Service) List(volumeName string) ([]Image, error) {
	s := im.Cluster.State()
	v := s.Volume(volumeName)
	if v == nil {
		return nil, fmt.Errorf("volume %q: %w (see trinas volume list)", volumeName, catalog.ErrNoVolume)
	}
	g := im.Replicas.OfVolume(v.ID)
	if g == nil {
		return nil, fmt.Errorf("volume %q has no replica in service on this node: ask another node", volumeName)
	}
	images := []Image{}
	for _, i := range g.Volume.Images() {
		images = append(images, Image{Path: i.Path, Writers: im.Cluster.WriterNames(i.Writers), Barred: im.Cluster.WriterNames(i.Barred)})
	}
	return images, nil
}

// ImageState says where an image is active now.
type ImageState struct {
	Image
	Volume volume.ID
	File   volume.FileID
	Silent []string // the Writers that have not answered this node for a while
	Stale  bool     // the primary is an older version; Image is from the local replica, if any
}

// State asks the volume's primary about an image. See replica.Node.ImageState.
func (im *Service) State(ctx context.Context, volumeName, path string) (ImageState, error) {
	v, files, err := im.filesAt(ctx, volumeName, []string{path})
	if err != nil {
		return ImageState{}, err
	}
	f := files[0]
	op, res := volume.Op{Kind: volume.Access, File: f.File, Gen: f.Gen, Count: volume.AccessFence}, volume.Result{}
	if err := im.Do(ctx, v, &op, &res); err != nil {
		return ImageState{}, fmt.Errorf("image %s: %w", f.Path, err)
	}
	if res.Err != volume.OK {
		return ImageState{}, fmt.Errorf("image %s: %w: it has just been removed", f.Path, ErrNoImage)
	}
	writers, barred, known := volume.DecodeFence(res.Data)
	if g := im.Replicas.Get(uint64(v)); !known && g != nil && g.Volume != nil {
		writers = g.Volume.Writers(f.File, f.Gen)
	}
	silent := slices.DeleteFunc(slices.Clone(writers), func(id uint16) bool {
		return !im.Peers.MayHaveStopped(uint64(id))
	})
	return ImageState{
		Path: f.Path, Writers: im.Cluster.WriterNames(writers), Barred: im.Cluster.WriterNames(barred),
		Volume: v, File: f.File, Silent: im.Cluster.WriterNames(silent), Stale: !known,
	}, nil
}
