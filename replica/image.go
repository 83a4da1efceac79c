package replica

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/volume"
)

// ErrNoImage means that the file does not exist in the volume, or cannot be a guest's disk.
var ErrNoImage = errors.New("no such image")

// ErrCutOff means that this node has not reached a majority of a volume's replicas for a while.
// Other nodes may be serving the volume.
var ErrCutOff = errors.New("this node is cut off")

// ErrUnfit means that this node's health is Unfit and other nodes can serve the volume.
var ErrUnfit = errors.New("this node is unfit")

// Image is a file that nodes have activated.
type Image struct {
	Path    string   `json:"path"`    // relative to the volume's root
	Writers []string `json:"writers"` // nodes on which it is active; they may write it
	Barred  []string `json:"barred"`  // fenced nodes; they must activate it again to write it
}

// Activate makes this node a writer of the image at path. Existing writers remain writers if their
// agents answer the primary (image_writers.go), as in a live migration. The others are fenced:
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
	return n.claim(ctx, volumeName, path, nil)
}

// TakeOver is like Claim, but also fences the nodes in from, even if they are reachable. The caller
// must know that nothing uses the image on those nodes. A primary of an older version leaves them
// as writers.
func (n *Node) TakeOver(ctx context.Context, volumeName, path string, from []string) (already bool, err error) {
	keep := []uint16{n.Node()}
	for _, m := range n.cluster.State().Nodes {
		if m.ID != n.id && !slices.Contains(from, m.Name) {
			keep = append(keep, uint16(m.ID))
		}
	}
	return n.claim(ctx, volumeName, path, keep)
}

// claim activates an image. If keep is not nil, only the nodes in keep may remain writers.
func (n *Node) claim(ctx context.Context, volumeName, path string, keep []uint16) (already bool, err error) {
	if why := n.unfitFor(volumeName); why != "" && !n.hasActive(volumeName, path) {
		return false, fmt.Errorf("image %s: %w: %s", path, ErrUnfit, why)
	}
	err = n.UnlessCutOff(ctx, volumeName, func(ctx context.Context) (err error) {
		already, err = n.changeImage(ctx, volume.Op{Kind: volume.Activate, Nodes: keep}, volumeName, path)
		return err
	})
	if errors.Is(err, ErrCutOff) {
		return false, fmt.Errorf("image %s: %w", path, err)
	}
	return already, err
}

// UnlessCutOff calls do with a context that ends when this node is cut off from a volume. If do then
// fails, the error is ErrCutOff.
func (n *Node) UnlessCutOff(ctx context.Context, volumeName string, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() { n.watchCutOff(ctx, volumeName, cancel) })
	err := do(ctx)
	if cause := context.Cause(ctx); errors.Is(cause, ErrCutOff) && err != nil {
		return cause
	}
	return err
}

// unfitFor returns the reason why this node is Unfit, provided that another data node of the volume
// is not. It returns "" if this node may take new guests.
func (n *Node) unfitFor(volumeName string) string {
	health, why := n.ownHealth()
	state := n.cluster.State()
	v := state.Volume(volumeName)
	if health != Unfit || v == nil {
		return ""
	}
	for _, id := range state.DataNodes(v.Replicas) {
		if m := state.Node(id); m != nil && id != n.id {
			if other, _ := n.healthOf(m); other != Unfit {
				return why
			}
		}
	}
	return ""
}

// hasActive reports whether an image is active on this node, according to the local replica.
func (n *Node) hasActive(volumeName, path string) bool {
	path = strings.Join(slices.Collect(names(path)), "/")
	images, _ := n.Images(volumeName) // after an error the image counts as inactive
	return slices.ContainsFunc(images, func(i Image) bool {
		return i.Path == path && slices.Contains(i.Writers, n.identity.Name)
	})
}

// watchCutOff calls cancel when this node is cut off from the volume. It also returns when ctx
// ends.
func (n *Node) watchCutOff(ctx context.Context, volumeName string, cancel context.CancelCauseFunc) {
	tick := time.NewTicker(n.opt.Heartbeat)
	defer tick.Stop()
	for {
		state := n.cluster.State()
		if v := state.Volume(volumeName); v != nil {
			var s Service
			if n.checkService(&s, v); s.CutOff {
				cancel(fmt.Errorf("%w: %s", ErrCutOff, s.Reason))
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// Deactivate undoes Activate, once no guest on this node uses the image. It returns the same errors
// as Activate.
func (n *Node) Deactivate(ctx context.Context, volumeName, path string) error {
	_, err := n.changeImage(ctx, volume.Op{Kind: volume.Deactivate}, volumeName, path)
	return err
}

// changeImage applies op to an image. was reports whether the image was active on this node before.
func (n *Node) changeImage(ctx context.Context, op volume.Op, volumeName, path string) (was bool, err error) {
	fail := func(err error) (bool, error) {
		return false, fmt.Errorf("image %s of volume %q: %w", path, volumeName, err)
	}
	v, err := n.cluster.FindVolume(ctx, volumeName)
	if err != nil {
		return fail(err)
	}
	at, err := n.lookUp(ctx, v.ID, path)
	if err != nil {
		return fail(err)
	}
	var res volume.Result
	op.File, op.Gen = at.File, at.Gen
	if err := n.Do(ctx, v.ID, &op, &res); err != nil {
		return fail(err)
	}
	if res.Err != volume.OK {
		return fail(fmt.Errorf("%w: it is not a regular file (errno %d)", ErrNoImage, res.Err))
	}
	if op.Kind == volume.Deactivate {
		n.activations.remove(v.ID, op.File)
		n.log.Info("image is no longer active on this node", "event", "image-inactive", "volume", volumeName, "image", path)
		return true, nil
	}
	n.fenced.forget(v.ID, op.File)
	n.activations.add(v.ID, volume.FileRef{File: op.File, Gen: op.Gen, Path: strings.Join(slices.Collect(names(path)), "/")})
	n.log.Info("image is active on this node", "event", "image-active", "volume", volumeName, "image", path)
	return res.Count == 1, nil
}

// names returns the components of a path.
func names(path string) iter.Seq[string] {
	return strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' })
}

// Images lists the activated images of a volume according to the local replica, which may lag. It
// returns ErrNoVolume for an unknown volume, and another error if this node has no replica in
// service.
func (n *Node) Images(volumeName string) ([]Image, error) {
	s := n.cluster.State()
	v := s.Volume(volumeName)
	if v == nil {
		return nil, fmt.Errorf("volume %q: %w (see trinas volume list)", volumeName, ErrNoVolume)
	}
	g := n.replicas.OfVolume(v.ID)
	if g == nil {
		return nil, fmt.Errorf("volume %q has no replica in service on this node: ask another node", volumeName)
	}
	images := []Image{}
	for _, i := range g.Volume.Images() {
		images = append(images, Image{Path: i.Path, Writers: n.cluster.WriterNames(i.Writers), Barred: n.cluster.WriterNames(i.Barred)})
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

// ImageState asks the volume's primary about an image. Errors: ErrNoVolume, ErrNoImage, or the
// context's error.
func (n *Node) ImageState(ctx context.Context, volumeName, path string) (ImageState, error) {
	v, files, err := n.filesAt(ctx, volumeName, []string{path})
	if err != nil {
		return ImageState{}, err
	}
	f := files[0]
	op, res := volume.Op{Kind: volume.Access, File: f.File, Gen: f.Gen, Count: volume.AccessFence}, volume.Result{}
	if err := n.Do(ctx, v, &op, &res); err != nil {
		return ImageState{}, fmt.Errorf("image %s: %w", f.Path, err)
	}
	if res.Err != volume.OK {
		return ImageState{}, fmt.Errorf("image %s: %w: it has just been removed", f.Path, ErrNoImage)
	}
	writers, barred, known := volume.DecodeFence(res.Data)
	if g := n.replicas.Get(uint64(v)); !known && g != nil && g.Volume != nil {
		writers = g.Volume.Writers(f.File, f.Gen)
	}
	silent := slices.DeleteFunc(slices.Clone(writers), func(id uint16) bool {
		return !n.peers.MayHaveStopped(uint64(id))
	})
	return ImageState{
		Image:  Image{Path: f.Path, Writers: n.cluster.WriterNames(writers), Barred: n.cluster.WriterNames(barred)},
		Volume: v, File: f.File, Silent: n.cluster.WriterNames(silent), Stale: !known,
	}, nil
}

// maxFencedNotes bounds the number of images in fencedNotes.
const maxFencedNotes = 1024

// fencedNotes records the images for which this node's writes were refused, so that each is logged
// only once.
type fencedNotes struct {
	mu   sync.Mutex
	said map[imageID]bool
}

type imageID struct {
	vol  volume.ID
	file volume.FileID
}

// first records an image and reports whether it is new, and so should be logged.
func (f *fencedNotes) first(vol volume.ID, file volume.FileID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := imageID{vol, file}
	if f.said[key] {
		return false
	}
	if f.said == nil || len(f.said) >= maxFencedNotes {
		f.said = map[imageID]bool{}
	}
	f.said[key] = true
	return true
}

func (f *fencedNotes) forget(vol volume.ID, file volume.FileID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.said, imageID{vol, file})
}

// noteFenced logs, once per image, that this node's changes to the image are refused.
func (n *Node) noteFenced(vol volume.ID, file volume.FileID) {
	if !n.fenced.first(vol, file) {
		return
	}
	name, paths := n.FileNames(vol, file)
	path := paths[file]
	if path == "" {
		path = UnknownName(file)
	}
	n.log.Error("writes to an image are refused: it was activated on another node since, or its volume was recovered by force; "+
		"stop its guest on this node", "event", "image-fenced", "volume", name, "image", path)
}
