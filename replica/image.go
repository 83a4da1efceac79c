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

// ErrNoImage: there is no such file in the volume, or it is none that a guest could have as its
// disk.
var ErrNoImage = errors.New("no such image")

// ErrCutOff: this node has not reached a majority of a volume's replicas for a while, and others may
// be serving it.
var ErrCutOff = errors.New("this node is cut off")

// ErrUnfit: this node's health is Unfit, and others can serve.
var ErrUnfit = errors.New("this node is unfit")

// Image is a file that nodes have activated.
type Image struct {
	Path    string   `json:"path"`    // from the volume's root
	Writers []string `json:"writers"` // the nodes where it is active, and that may write it
	Barred  []string `json:"barred"`  // the nodes that may not write it until they activate it again
}

// Activate makes this node one that may write the image at path. Nodes that have it active stay so if
// their agents answer the primary (image_writers.go), as in a live migration; others are fenced:
// what they still have to write is refused, also when they come back. Returns once a majority has
// synced that. It waits while the volume has no primary, but not on a node that is cut off from a
// majority (Service); and one that is Unfit takes nothing new while others could. Errors: ErrNoVolume, ErrNoImage,
// ErrCutOff, ErrUnfit, ctx's.
func (n *Node) Activate(ctx context.Context, volumeName, path string) error {
	_, err := n.Claim(ctx, volumeName, path)
	return err
}

// Claim is Activate, and tells whether this node had the image active already. Who changes an image whose guest
// does not run, on another node than the guest ran last, gives it back afterwards.
func (n *Node) Claim(ctx context.Context, volumeName, path string) (already bool, err error) {
	return n.claim(ctx, volumeName, path, nil)
}

// TakeOver is Claim that also fences the nodes in from, although they are in touch. The caller knows
// that nothing uses the image there. A primary of an older version lets them keep it.
func (n *Node) TakeOver(ctx context.Context, volumeName, path string, from []string) (already bool, err error) {
	keep := []uint16{n.Node()}
	for _, m := range n.cluster.State().Nodes {
		if m.ID != n.id && !slices.Contains(from, m.Name) {
			keep = append(keep, uint16(m.ID))
		}
	}
	return n.claim(ctx, volumeName, path, keep)
}

// claim activates an image. If keep is not nil, no other nodes stay writers.
func (n *Node) claim(ctx context.Context, volumeName, path string, keep []uint16) (already bool, err error) {
	if why := n.unfitFor(volumeName); why != "" && !n.hasActive(volumeName, path) {
		return false, fmt.Errorf("image %s: %w: %s", path, ErrUnfit, why)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() { n.watchCutOff(ctx, volumeName, cancel) })
	already, err = n.changeImage(ctx, volume.Op{Kind: volume.Activate, Nodes: keep}, volumeName, path)
	if cause := context.Cause(ctx); errors.Is(cause, ErrCutOff) && err != nil {
		return false, fmt.Errorf("image %s: %w", path, cause)
	}
	return already, err
}

// unfitFor gives why this node is Unfit while another that keeps the volume is not; "" when it may take new guests.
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

// hasActive reports whether an image is active on this node, as its own replica knows it.
func (n *Node) hasActive(volumeName, path string) bool {
	path = strings.Join(slices.Collect(names(path)), "/")
	images, _ := n.Images(volumeName) // an error: not known here
	return slices.ContainsFunc(images, func(i Image) bool {
		return i.Path == path && slices.Contains(i.Writers, n.identity.Name)
	})
}

// watchCutOff ends ctx by cancel when this node is cut off from the volume.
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

// Deactivate ends what Activate has begun: this node has no guest any more that uses the image.
// Errors as with Activate.
func (n *Node) Deactivate(ctx context.Context, volumeName, path string) error {
	_, err := n.changeImage(ctx, volume.Op{Kind: volume.Deactivate}, volumeName, path)
	return err
}

// changeImage has op done to an image; was tells whether it was active on this node before.
func (n *Node) changeImage(ctx context.Context, op volume.Op, volumeName, path string) (was bool, err error) {
	fail := func(err error) (bool, error) {
		return false, fmt.Errorf("image %s of volume %q: %w", path, volumeName, err)
	}
	v, err := n.findVolume(ctx, volumeName)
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
		return fail(fmt.Errorf("%w: it is no regular file (errno %d)", ErrNoImage, res.Err))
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

// names gives the parts of a path.
func names(path string) iter.Seq[string] {
	return strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' })
}

// Images lists the images of a volume that nodes have activated, as this node's replica knows them;
// it may lag. Errors: ErrNoVolume, also where this node has no replica that works.
func (n *Node) Images(volumeName string) ([]Image, error) {
	s := n.cluster.State()
	v := s.Volume(volumeName)
	if v == nil {
		return nil, fmt.Errorf("volume %q: %w (see trinas volume list)", volumeName, ErrNoVolume)
	}
	g := n.group(uint64(v.ID))
	if g == nil || g.Volume == nil {
		return nil, fmt.Errorf("volume %q has no replica in service on this node: ask another node", volumeName)
	}
	images := []Image{}
	for _, i := range g.Volume.Images() {
		images = append(images, Image{Path: i.Path, Writers: n.names(i.Writers), Barred: n.names(i.Barred)})
	}
	return images, nil
}

// ImageState says where an image is active now.
type ImageState struct {
	Image
	Volume volume.ID
	File   volume.FileID
	Silent []string // those of Writers that have not answered this node for a while
	Stale  bool     // the primary is of an older version: Image is from this node's replica, if it has one
}

// ImageState asks the volume's primary about an image. Errors: ErrNoVolume, ErrNoImage, ctx's.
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
	if g := n.group(uint64(v)); !known && g != nil && g.Volume != nil {
		writers = g.Volume.Writers(f.File, f.Gen)
	}
	silent := slices.DeleteFunc(slices.Clone(writers), func(id uint16) bool {
		return id == n.Node() || slices.Contains(n.sessions.members(), uint64(id)) && !n.isLongSilent(uint64(id))
	})
	return ImageState{
		Image:  Image{Path: f.Path, Writers: n.names(writers), Barred: n.names(barred)},
		Volume: v, File: f.File, Silent: n.names(silent), Stale: !known,
	}, nil
}

func (n *Node) names(ids []uint16) []string {
	names := []string{}
	for _, id := range ids {
		names = append(names, n.nameOf(uint64(id)))
	}
	return names
}

// maxFencedNotes bounds what fencedNotes remembers.
const maxFencedNotes = 1024

// fencedNotes remembers which images this node was refused to write, so that each is said once.
type fencedNotes struct {
	mu   sync.Mutex
	said map[imageID]bool
}

type imageID struct {
	vol  volume.ID
	file volume.FileID
}

// first reports whether the image is to be told of, and remembers it.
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

// noteFenced tells, once an image, that this node's changes to it are refused.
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
