package imageusers

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/volume"
)

// Do is for the NFS gateway. It refuses to remove, rename or replace an image that has a user on this
// node: QEMU reconnects by the name. The volume's fence refuses it on nodes where the image is not active.
func (n *Node) Do(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error {
	if op.Kind != volume.Remove && op.Kind != volume.Rename || !n.disks.HasHolders() {
		return n.base.Do(ctx, vol, op, res)
	}
	lookups := []volume.Op{{File: op.File, Gen: op.Gen, Name: op.Name}}
	if op.Kind == volume.Rename {
		lookups = append(lookups, volume.Op{File: op.File2, Gen: op.Gen2, Name: op.Name2})
	}
	for _, lookup := range lookups {
		lookup.Kind, lookup.Cred, lookup.OnHold, lookup.Abandoned = volume.Lookup, op.Cred, op.OnHold, op.Abandoned
		var found volume.Result
		if err := n.base.Do(ctx, vol, &lookup, &found); err != nil {
			return err
		}
		file := found.Obj.After.File
		if holders := n.disks.Holders(vol, file); found.Err == volume.OK && len(holders) > 0 {
			volumeName, paths := n.FileNames(vol, file)
			n.log.Warn("an image that is open cannot be removed or renamed", "event", "image-in-use",
				"volume", volumeName, "image", cmp.Or(paths[file], lookup.Name), "cause", "it is open in "+image.UsersText(n.describe(holders)))
			*res = volume.Result{Err: volume.EPERM}
			return nil
		}
	}
	return n.base.Do(ctx, vol, op, res)
}

// maxNamed is how many images an error names.
const maxNamed = 10

// DeleteVolume refuses while an image of the volume is active: a guest that uses a mount leaves no other sign.
func (n *Node) DeleteVolume(ctx context.Context, name string) error {
	var active []string
	images, _ := n.ActivatedImages(ctx, name) // a volume whose replicas do not answer serves no guest
	for _, i := range images {
		if len(i.Writers) > 0 {
			active = append(active, fmt.Sprintf("%s on %s", i.Path, strings.Join(i.Writers, " and ")))
		}
	}
	if len(active) == 0 {
		return n.base.DeleteVolume(ctx, name)
	}
	if more := len(active) - maxNamed; more > 0 {
		active = append(active[:maxNamed], fmt.Sprintf("and %d more", more))
	}
	return fmt.Errorf("volume %q %w: %s: stop their guests first (see trinas image list), or add --force", name, image.ErrActiveImages, strings.Join(active, ", "))
}

// ForceDeleteVolume deletes a volume whatever is active in it.
func (n *Node) ForceDeleteVolume(ctx context.Context, name string) error {
	return n.base.DeleteVolume(ctx, name)
}

type activeAnswer struct {
	Primary bool            `json:"primary"`
	Images  []replica.Image `json:"images"`
}

func (n *Node) answerActive(_ context.Context, _, volumeName string) (activeAnswer, error) {
	images, err := n.Images(volumeName)
	if err != nil {
		return activeAnswer{}, err
	}
	primary, _ := n.Primary(volumeName)
	return activeAnswer{Primary: primary == n.Name(), Images: images}, nil
}

// ActiveHere yields the volume and the path of each image that is active on this node.
func (n *Node) ActiveHere(ctx context.Context) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for _, v := range n.Exports() {
			images, _ := n.ActivatedImages(ctx, v.Name) // the other volumes still count
			for _, i := range images {
				if slices.Contains(i.Writers, n.Name()) && !yield(v.Name, i.Path) {
					return
				}
			}
		}
	}
}

// ActivatedImages returns a volume's activated images as its primary knows them. If none answers, it
// returns what any replica knows. It fails if no replica answers.
func (n *Node) ActivatedImages(ctx context.Context, name string) (images []replica.Image, err error) {
	if primary, _ := n.Primary(name); primary != "" {
		if a, err := activeTopic.Call(ctx, n.askBriefly, primary, name); err == nil && a.Primary {
			return a.Images, nil
		}
	}
	err = fmt.Errorf("no replica of volume %q says which images are active: see trinas status", name)
	for _, v := range n.Status(ctx).Volumes {
		if v.Name != name {
			continue
		}
		for _, node := range v.DataNodes() {
			a, askErr := activeTopic.Call(ctx, n.askBriefly, node, name)
			if askErr != nil {
				continue
			}
			if err = nil; a.Primary {
				return a.Images, nil
			}
			images = append(images, slices.DeleteFunc(a.Images, func(i replica.Image) bool {
				return len(i.Writers) == 0 || slices.ContainsFunc(images, func(known replica.Image) bool { return known.Path == i.Path })
			})...)
		}
	}
	return images, err
}
