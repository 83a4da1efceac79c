package survive

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"trinas/replica/cluster"
	"trinas/replica/internal/local"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// A forced volume may lack writes that running guests saw acknowledged. A guest that continued on
// such a disk would corrupt its file systems without an error. So the volume accepts no change
// until all its active images are fenced on all nodes. Restarting a guest activates its images
// again.

// ActiveImage is an image whose guest has to be restarted after a forced recovery.
type ActiveImage struct {
	Path  text.Name `json:"path"`  // from the volume's root
	Nodes []string  `json:"nodes"` // the remaining nodes on which it is active
}

// imagesToRestart lists the images of a volume that are active on nodes which are not lost.
func (rc *Recovery) imagesToRestart(s cluster.State, vol volume.ID, lost []uint64) (images []ActiveImage) {
	for _, i := range rc.Images.Active(vol) {
		nodes := slices.DeleteFunc(slices.Clone(i.Writers), func(id uint16) bool {
			m := s.Node(uint64(id))
			return m == nil || m.Lost != 0 || slices.Contains(lost, m.ID)
		})
		if len(nodes) > 0 {
			images = append(images, ActiveImage{Path: text.Name(i.Path), Nodes: rc.Cluster.WriterNames(nodes)})
		}
	}
	return images
}

// AwaitsFence reports whether a volume is forced and its images are not fenced yet.
func (rc *Recovery) AwaitsFence(group uint64) bool {
	s := rc.decision.Load()
	return s != nil && slices.Contains(s.Unfenced, group)
}

// fenceForced fences the images of the forced volumes that are serving again, and then lets those
// volumes accept changes. It is repeated after a crash.
func (rc *Recovery) fenceForced(s *decision) {
	state := rc.Cluster.State()
	var fenced []uint64
	for _, id := range s.Unfenced {
		if !rc.isWithout(state, id, s.Lost) {
			continue
		}
		if g := rc.Replicas.Get(id); g != nil {
			if !g.Serves(g.View()) {
				continue
			}
			if err := rc.fenceImages(g, state, s.Lost); err != nil {
				g.Log.Debug("cannot fence the images of a forced volume yet", "err", err)
				continue
			}
		}
		fenced = append(fenced, id)
	}
	if len(fenced) == 0 {
		return
	}
	err := rc.Supervisor.Exclusive(rc.Context(), func() error {
		next := *rc.decision.Load()
		next.Unfenced = slices.DeleteFunc(slices.Clone(next.Unfenced), func(id uint64) bool { return slices.Contains(fenced, id) })
		return rc.save(&next)
	})
	if err != nil {
		rc.Log.Debug("cannot record that images are fenced", "err", err)
	}
}

// fenceImages fences all active images of a volume that this node leads, and logs those whose
// guests must be restarted.
func (rc *Recovery) fenceImages(g *local.Replica, s cluster.State, lost []uint64) error {
	vol := volume.ID(g.ID)
	images, restart := rc.Images.Active(vol), rc.imagesToRestart(s, vol, lost)
	errs := make([]error, len(images))
	var fencing sync.WaitGroup
	for at, image := range images {
		fencing.Go(func() { errs[at] = rc.fenceImage(g, image) })
	}
	fencing.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, i := range restart {
		g.Log.Warn("an active image may have lost writes and is fenced: restart its guest", "event", "image-set-back",
			"image", string(i.Path), "peers", i.Nodes)
	}
	return nil
}

// nobody is a node ID that no node has.
const nobody = 0

// fenceImage fences all writers of an image. It uses only operations that every version supports:
// an activation fences the writers that it does not list. If this node is a writer, it is activated
// first, in case the replica has missed that activation.
func (rc *Recovery) fenceImage(g *local.Replica, image volume.Image) error {
	ops := []volume.Op{{Kind: volume.Activate, Node: nobody}, {Kind: volume.Deactivate, Node: nobody}}
	if slices.Contains(image.Writers, uint16(rc.Self)) {
		ops = slices.Insert(ops, 0, volume.Op{Kind: volume.Activate, Node: uint16(rc.Self)})
	}
	for _, op := range ops {
		op.File, op.Gen = image.File, image.Gen
		entry, err := op.Encode(nil)
		if err == nil {
			g.Stamp(entry)
			// If the volume has lost the image, the operation is refused, and no fence is needed.
			_, _, err = g.ProposeHere(entry)
		}
		if err != nil {
			return fmt.Errorf("fence image %s: %w", image.Path, err)
		}
	}
	rc.Images.ForgetActivation(volume.ID(g.ID), image.File)
	return nil
}
