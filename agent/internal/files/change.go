package files

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

const sectorBytes = 512

var errTooLarge = errors.New("a file must be smaller than 16 TiB: use several disks")

// Resize changes the size of a raw image that is not in use.
func (s *Service) Resize(ctx context.Context, v replica.Service, req control.ResizeRequest) (_ control.Resized, err error) {
	defer describe(&err, "resize", v, req.Path)
	e, err := s.lookUpRegular(ctx, v.ID, req.Path)
	if err != nil {
		return control.Resized{}, err
	}
	if err := s.checkResizable(ctx, v, e, req.Raw); err != nil {
		return control.Resized{}, err
	}
	size, err := newSize(e.SizeBytes, req)
	done := control.Resized{Volume: v.Volume, Path: e.Path, OldSizeBytes: e.SizeBytes, SizeBytes: size}
	if err != nil || size == e.SizeBytes {
		return done, err
	}
	// The guard refuses the change if the image has changed since the checks.
	op := volume.Op{Kind: volume.SetAttr, File: e.Attr.File, Gen: e.Attr.Gen, Set: volume.SetAttrs{Size: &size}, Guard: &e.Attr.Ctime}
	if _, err := s.do(ctx, v.ID, op); err != nil {
		return done, err
	}
	s.log.Info("image was resized", "event", "image-resized", "volume", v.Volume, "image", string(e.Path),
		"from", text.Bytes(e.SizeBytes), "to", text.Bytes(size))
	return done, nil
}

func (s *Service) checkResizable(ctx context.Context, v replica.Service, e image.Entry, raw bool) error {
	file := string(e.Path)
	if err := checkNotReserved(file); err != nil {
		return err
	}
	head, err := image.Head(ctx, s.node, v.ID, e.Attr)
	if err != nil {
		return err
	}
	switch content, ext := image.ContentOf(head), path.Ext(file); {
	case ext == ".qcow2" || ext == ".vmdk":
		return fmt.Errorf("it is a %s image, and only raw images can be resized here: use qm disk resize, or qemu-img resize on a mount", ext[1:])
	case content.Format != "" && !raw:
		return fmt.Errorf("its data is in %s format, and only raw images can be resized: add --raw if it is a raw disk", content.Format)
	case e.Attr.Mode&0o222 == 0:
		return errors.New("it is write-protected, like a template's disk: clone it, and resize the clone")
	}
	return s.checkUnused(ctx, v, file, "stop the guest first, or use qm disk resize")
}

// newSize computes the size that a request asks for.
func newSize(old uint64, req control.ResizeRequest) (uint64, error) {
	size := min(req.SizeBytes, volume.MaxFileBytes+1)
	if req.Relative {
		size += old
	}
	size = (size + sectorBytes - 1) / sectorBytes * sectorBytes
	switch {
	case size > volume.MaxFileBytes:
		return 0, errTooLarge
	case size < old && !req.Shrink:
		return 0, fmt.Errorf("%s is less than its size of %s, so the data beyond that would be lost: write +SIZE to grow it, or add --shrink",
			text.Bytes(size), text.Bytes(old))
	}
	return size, nil
}

// Remove removes a file that is not in use.
func (s *Service) Remove(ctx context.Context, v replica.Service, req control.RemoveRequest) (_ control.RemovedFile, err error) {
	defer describe(&err, "remove", v, req.Path)
	e, err := s.lookUpRegular(ctx, v.ID, req.Path)
	if err != nil {
		return control.RemovedFile{}, err
	}
	file := string(e.Path)
	if err := s.checkRemovable(ctx, v, file); err != nil {
		return control.RemovedFile{}, err
	}
	snapshots, err := s.countSnapshots(ctx, v, e)
	done := control.RemovedFile{Volume: v.Volume, Path: e.Path}
	switch {
	case err != nil, snapshots == 0:
	case req.KeepSnapshots:
		done.KeptSnapshots = snapshots
	case req.DeleteSnapshots:
		done.DeletedSnapshots, err = snapshots, s.node.DeleteSnapshots(ctx, v.Volume, file)
	default:
		err = errors.New("it has snapshots (see trinas image snapshots): add --delete-snapshots or --keep-snapshots")
	}
	if err != nil {
		return done, err
	}
	parent, name := path.Split(file)
	dir, err := image.Find(ctx, s.node, v.ID, parent)
	if err == nil {
		_, err = s.do(ctx, v.ID, volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: name})
	}
	if err == nil {
		s.log.Info("file was removed", "event", "image-removed", "volume", v.Volume, "image", file)
	}
	return done, err
}

func (s *Service) checkRemovable(ctx context.Context, v replica.Service, file string) error {
	// An admin may remove the temporary files of a node that stays down, and what a repair has kept.
	if err := checkNotReserved(file); err != nil && !strings.HasPrefix(file, tempDir+"/") && path.Dir(file) != replica.ReplacedDir {
		return err
	}
	if err := s.checkUnused(ctx, v, file, "stop the guest first"); err != nil {
		return err
	}
	if err := s.checkNotProtected(ctx, v, file); err != nil {
		return err
	}
	return s.checkNotAttached(ctx, v, file)
}
