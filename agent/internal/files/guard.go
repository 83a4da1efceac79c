package files

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"trinas/agent/image"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/volume"
)

// checkUnused refuses a file that a guest may be using on any node, directly or as the backing file
// of a qcow2 image. A guest that uses a mount shows only as an activation, so every activation
// counts. ifRunning is the next step for a running guest.
func (s *Service) checkUnused(ctx context.Context, v replica.Service, file, ifRunning string) error {
	state, err := s.node.ImageState(ctx, v.Volume, file)
	if err != nil {
		return err
	}
	use, err := s.guarded.Use(ctx, v.Volume, file)
	switch {
	case err != nil:
		return err
	case len(use.Users) > 0:
		return fmt.Errorf("%w and open in %s: %s", replica.ErrImageInUse, image.UsersText(use.Users), ifRunning)
	case len(state.Silent) > 0:
		return fmt.Errorf("%w on %s, which is unreachable: to fence it, run trinas image activate and then trinas image deactivate here",
			replica.ErrImageInUse, strings.Join(state.Silent, " and "))
	case len(state.Writers) > 0:
		return fmt.Errorf("%w on %s: %s; if no guest uses it, run trinas image deactivate there",
			replica.ErrImageInUse, strings.Join(state.Writers, " and "), ifRunning)
	case slices.Contains(state.Barred, s.node.Name()):
		return errors.New("this node is fenced from the image: run the command on another node")
	}
	return s.checkNotBacking(ctx, v, file)
}

// checkNotBacking refuses the backing file of a guest's qcow2 image. Clones that trinas has made do
// not depend on their source.
func (s *Service) checkNotBacking(ctx context.Context, v replica.Service, file string) error {
	dirs := []string{image.Folder}
	if own := path.Dir(path.Dir(file)); own != "." && own != image.Folder {
		dirs = append(dirs, own) // the storage may keep its images elsewhere
	}
	for _, dir := range dirs {
		images, err := image.List(ctx, s.node, v.ID, dir, "")
		if err != nil {
			return err
		}
		for _, i := range images {
			parent := string(i.Parent)
			if path.IsAbs(parent) && strings.HasSuffix(parent, "/"+file) || path.Join(path.Dir(string(i.Path)), parent) == file {
				return fmt.Errorf("it is the backing file of %s: remove that image first", i.Path)
			}
		}
	}
	return nil
}

// checkNotProtected refuses a backup that Proxmox has marked as protected.
func (s *Service) checkNotProtected(ctx context.Context, v replica.Service, file string) error {
	marker, err := image.Find(ctx, s.node, v.ID, file+".protected")
	if marker.File != 0 {
		return errors.New("it is a protected backup: remove its protection in Proxmox first")
	}
	return err
}

// checkNotAttached refuses a file that a Proxmox guest's configuration names. Neither a stopped
// guest's disk nor a CD drive's medium is active.
func (s *Service) checkNotAttached(ctx context.Context, v replica.Service, file string) error {
	layouts, err := s.proxmox.Layouts()
	layouts = slices.DeleteFunc(layouts, func(l pve.Layout) bool { return l.Volume != v.Volume })
	if err != nil || len(layouts) == 0 {
		return err
	}
	guests, err := s.proxmox.Guests()
	if err != nil {
		return err
	}
	for _, g := range guests {
		for _, d := range g.Disks {
			if slices.ContainsFunc(layouts, func(l pve.Layout) bool { return l.Storage == d.Storage && l.DiskPath(d) == file }) {
				return fmt.Errorf("it is attached to guest %d: detach it in Proxmox first", g.VMID)
			}
		}
	}
	return nil
}

// countSnapshots counts a file's own snapshots, without restore points and those of earlier files at its path.
func (s *Service) countSnapshots(ctx context.Context, v replica.Service, e image.Entry) (int, error) {
	all, err := s.node.Snapshots(ctx, v.Volume, "", false)
	return len(slices.DeleteFunc(all, func(snap replica.Snapshot) bool { return snap.File != e.Attr.File || volume.IsAutomatic(snap.Name) })), err
}

// checkContent refuses content that contradicts the format in a file's name. Proxmox trusts the
// name, so the guest would get a disk that it cannot read.
func checkContent(file string, head []byte, raw bool) error {
	content, named := image.ContentOf(head), strings.TrimPrefix(path.Ext(file), ".")
	switch {
	case named != "raw" && named != "qcow2", named == content.Format, named == "raw" && (raw || content.Format == ""):
		return nil
	case content.Decompressor != "":
		return fmt.Errorf("the data is compressed with %s: use %s FILE | trinas image import VOLUME PATH -", content.Format, content.Decompressor)
	case content.Unpacker != "":
		return fmt.Errorf("the data is a %s archive, not a disk: unpack it with %s, and import the disk in it", content.Format, content.Unpacker)
	case content.Format == "":
		return errors.New("the name says qcow2, but the data has no qcow2 header: use a name that ends in .raw")
	case named == "raw":
		return fmt.Errorf("the name says raw, but the data is in %s format: convert it with qemu-img convert -O raw, or add --raw if it is a raw disk", content.Format)
	}
	return fmt.Errorf("the name says qcow2, but the data is in %s format: convert it with qemu-img convert -O qcow2", content.Format)
}
