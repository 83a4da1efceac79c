package images

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"trinas/replica/volume"
)

// activations records the images that were activated through this node since it started. A lagging
// replica may not know of them.
type activations struct {
	mu     sync.Mutex
	images map[imageID]volume.FileRef
}

// maxActivations bounds activations. The bound is needed because an image that is removed while it
// is active stays listed.
const maxActivations = 1 << 16

func (a *activations) add(vol volume.ID, f volume.FileRef) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.images == nil {
		a.images = map[imageID]volume.FileRef{}
	}
	if len(a.images) < maxActivations {
		a.images[imageID{vol, f.File}] = f
	}
}

func (a *activations) remove(vol volume.ID, file volume.FileID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.images, imageID{vol, file})
}

func (a *activations) of(vol volume.ID) (files []volume.FileRef) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, f := range a.images {
		if id.vol == vol {
			files = append(files, f)
		}
	}
	return files
}

// Active lists a volume's images that have writers, sorted by path. It combines the images
// known to the local replica, if that is open, with those that this node has activated.
func (im *Service) Active(vol volume.ID) []volume.Image {
	images := map[volume.FileID]volume.Image{}
	if g := im.Replicas.Get(uint64(vol)); g != nil {
		for _, i := range g.Volume.Images() {
			if len(i.Writers) > 0 {
				images[i.File] = i
			}
		}
	}
	for _, f := range im.activations.of(vol) {
		if known := images[f.File].Writers; !slices.Contains(known, uint16(im.Self)) {
			images[f.File] = volume.Image{File: f.File, Gen: f.Gen, Path: f.Path, Writers: append(slices.Clone(known), uint16(im.Self))}
		}
	}
	return slices.SortedFunc(maps.Values(images), func(a, b volume.Image) int { return cmp.Compare(a.Path, b.Path) })
}

// ForgetActivation records that an image is no longer active on this node, because it was fenced.
func (im *Service) ForgetActivation(vol volume.ID, file volume.FileID) {
	im.activations.remove(vol, file)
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

// NoteFenced logs, once per image, that this node's changes to the image are refused.
func (im *Service) NoteFenced(vol volume.ID, file volume.FileID) {
	if !im.fenced.first(vol, file) {
		return
	}
	name, path := im.Cluster.VolumeName(vol), ""
	if g := im.Replicas.OfVolume(vol); g != nil {
		path = g.Volume.Paths(file)[file]
	}
	if path == "" {
		path = UnknownName(file)
	}
	im.Log.Error("writes to an image are refused: it was activated on another node since, or its volume was recovered by force; "+
		"stop its guest on this node", "event", "image-fenced", "volume", name, "image", path)
}

// UnknownName returns the display name of a file whose path is unknown.
func UnknownName(file volume.FileID) string { return fmt.Sprintf("file %d", file) }
