package images

import (
	"bytes"
	"context"
	"slices"

	"trinas/replica/volume"
)

// swtpm_setup replaces the file of an empty TPM by a smaller one. The storage plugin prevents that, but did not
// up to release 0.6.0. Such a TPM inherits the snapshots of its first file, because Proxmox cannot roll back the
// guest without them.

// tpmStateBytes is the size with which Proxmox creates the image of a TPM.
const tpmStateBytes = 4 << 20

// markInherited sets Inherited in the snapshots of one path.
func (im *Service) markInherited(ctx context.Context, v volume.ID, path string, all []Snapshot) {
	for i := range all {
		s := &all[i]
		if s.Removed && s.SizeBytes == tpmStateBytes && !volume.IsAutomatic(s.Name) && findSnapshot(all, s.Name, path) == s {
			now, err := im.lookUp(ctx, v, path)
			s.Inherited = err == nil && now.Type == volume.Regular && now.SizeBytes <= tpmStateBytes
		}
	}
}

// rollBackToInherited copies an inherited snapshot into an image, which thus keeps its own snapshots. That is not
// atomic, but can be repeated.
func (im *Service) rollBackToInherited(ctx context.Context, volumeName string, v volume.ID, name string, f volume.FileRef) error {
	all, err := im.Snapshots(ctx, volumeName, f.Path, false)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(s Snapshot) bool { return s.Inherited && s.Name == name })
	if i < 0 {
		return im.snapshotError(volume.ENOENT, f.Path)
	}
	s, client := all[i], volume.ClientOf(im.Do, v)
	changes := []volume.Op{
		{Kind: volume.SetAttr, ID: im.requests.Next(), Set: volume.SetAttrs{Size: new(uint64(0))}},
		{Kind: volume.SetAttr, ID: im.requests.Next(), Set: volume.SetAttrs{Size: &s.SizeBytes}},
	}
	for offset := uint64(0); offset < s.SizeBytes; offset += volume.MaxIOBytes {
		res, err := client.Run(ctx, volume.Op{Kind: volume.ReadSnapshot, File: s.File, Gen: s.Gen, Name: name, Offset: offset, Count: volume.MaxIOBytes})
		if err != nil {
			return err
		}
		if data := bytes.TrimRight(res.Data, "\x00"); len(data) > 0 {
			changes = append(changes, volume.Op{Kind: volume.Write, Offset: offset, Data: data})
		}
	}
	for _, op := range changes {
		op.File, op.Gen = f.File, f.Gen
		if _, err := client.Run(ctx, op); err != nil {
			return err
		}
	}
	return nil
}
