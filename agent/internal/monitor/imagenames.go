package monitor

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"trinas/agent/image"
	"trinas/replica/volume"
)

// imageFinder is the part of replica.Node that names files.
type imageFinder interface {
	image.Doer
	FileNames(vol volume.ID, files ...volume.FileID) (volumeName string, paths map[volume.FileID]string)
}

// imageNames finds the names of files. If this node has no replica of a volume, it asks the volume's
// primary for the guests' images, in the background and at most every listEvery.
type imageNames struct {
	node imageFinder
	log  *slog.Logger

	listing sync.WaitGroup

	mu     sync.Mutex
	listed map[volume.ID]imageList
	end    context.CancelFunc // of the listing that is in progress; nil: none
}

// imageList is a volume's images at some moment.
type imageList struct {
	when  time.Time
	paths map[volume.FileID]string
}

const (
	listEvery = time.Minute // one volume's images
	listLimit = 10 * time.Second
	maxListed = 4 // volumes whose images are remembered; the oldest is dropped
)

// of names a volume, and those of its files whose paths are known here.
func (n *imageNames) of(vol volume.ID, files []volume.FileID) (volumeName string, paths map[volume.FileID]string) {
	volumeName, paths = n.node.FileNames(vol, files...)
	if paths != nil {
		return volumeName, paths
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	list := n.listed[vol] // its paths are not changed once they are here
	missing := func(file volume.FileID) bool { return list.paths[file] == "" }
	if slices.ContainsFunc(files, missing) && n.end == nil && time.Since(list.when) >= listEvery {
		ctx, cancel := context.WithTimeout(context.Background(), listLimit)
		n.end = cancel
		n.listing.Go(func() { n.list(ctx, vol) })
	}
	return volumeName, list.paths
}

// list fetches the paths of a volume's images.
func (n *imageNames) list(ctx context.Context, vol volume.ID) {
	images, err := image.List(ctx, n.node, vol, image.Folder, "")
	if err != nil {
		n.log.Debug("cannot list the images of a volume", "err", err)
	}
	list := imageList{when: time.Now(), paths: map[volume.FileID]string{}}
	for _, i := range images {
		list.paths[i.File] = string(i.Path)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.end()
	n.end = nil
	if n.listed == nil {
		n.listed = map[volume.ID]imageList{}
	}
	n.listed[vol] = list
	if len(n.listed) > maxListed {
		oldest := vol
		for other, l := range n.listed {
			if l.when.Before(n.listed[oldest].when) {
				oldest = other
			}
		}
		delete(n.listed, oldest)
	}
}

// stop ends a listing that is in progress.
func (n *imageNames) stop() {
	n.mu.Lock()
	if n.end != nil {
		n.end()
	}
	n.mu.Unlock()
	n.listing.Wait()
}
