package mirror

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/volume"
)

// A pair belongs to one volume at each site, which has all its records. A guest's disks can also be in other
// volumes. This file decides which offer copies such a guest, and which volume gets each disk.

// inOthers calls do with the pair's directory in each other volume. It returns the first error.
func (p pair) inOthers(ctx context.Context, do func(context.Context, pair) error) (err error) {
	for _, v := range p.Others() {
		err = cmp.Or(err, v.Briefly(ctx, func(ctx context.Context) error { return do(ctx, pair{v, p.id}) }))
	}
	return err
}

// volumeOf returns the volume of a disk of one of this cluster's guests.
func (p pair) volumeOf(d protect.Disk) store.Volume {
	v, _ := p.ByID(d.Volume) // a volume that was deleted meanwhile fails each operation
	return v
}

// nameOf returns the path that names a disk in a point, and manifestDisk.Volume. Proxmox numbers the disks of
// each storage on its own, so their paths alone are not unique.
func (p pair) nameOf(d protect.Disk) (file, volumeName string) {
	if d.Volume != p.ID {
		volumeName = p.volumeOf(d).Name
	}
	return path.Join(volumeName, string(d.Path)), volumeName
}

// pathInVolume returns a disk's path from the root of its volume at the source.
func (d manifestDisk) pathInVolume() string { return strings.TrimPrefix(d.Path, d.Volume+"/") }

// dropShared removes the guests that the same site gets through the offer of a volume that comes before this
// one in protect.Guest.Volumes.
func (s *source) dropShared(ctx context.Context, guests map[string]protect.Guest) error {
	for _, other := range s.service.offers() {
		if other.ID == s.ID || other.key.Peer != s.key.Peer {
			continue
		}
		var covers func(id string) bool
		for id, g := range guests {
			if at := slices.Index(g.Volumes, other.ID); at < 0 || at > slices.Index(g.Volumes, s.ID) {
				continue
			}
			if covers == nil {
				if err := other.Briefly(ctx, func(ctx context.Context) (err error) {
					covers, err = other.coverage(ctx)
					return err
				}); err != nil {
					covers = func(string) bool { return true } // the guest cannot be copied without that volume anyway
				}
			}
			if covers(id) {
				delete(guests, id)
			}
		}
	}
	return ctx.Err()
}

// volumeFor returns the volume for a disk that has no earlier copy. A disk from another volume of the source
// goes to the storage whose volume has that name. A quota keeps a mirror within its own volume.
func (t *transfer) volumeFor(d manifestDisk) store.Volume {
	others := t.Others()
	at := slices.IndexFunc(others, func(v store.Volume) bool { return v.Name == d.Volume })
	if at < 0 || slices.ContainsFunc(t.Node.Known().Volumes, func(v replica.VolumeStatus) bool { return v.ID == t.ID && v.QuotaBytes > 0 }) {
		return t.Volume
	}
	if layout, _ := t.service.layoutOf(d.Volume, false); layout.Storage == "" {
		return t.Volume
	}
	return others[at]
}

// afterOwner matches the start of the name that Proxmox gives a disk.
var afterOwner = regexp.MustCompile(`^(?:(?:vm|base|subvol)-[0-9]+-)?`)

// localNames returns the file names that the disks of a copy get here. A disk whose name is taken in its volume
// gets its source's volume into its name, as in vm-100-bulk-disk-0.raw, and loses that again when it returns
// there. own is the guest that a returning one replaces, whose disks without copies stay.
func localNames(c point, disks []manifestDisk, own []pve.ConfigDisk, layouts map[volume.ID]pve.Layout) []string {
	names, taken := make([]string, len(disks)), map[string]bool{}
	for _, d := range own {
		file, _ := pve.Layout{}.Path(d.Volname)
		taken[d.Storage+":"+path.Base(file)] = true
	}
	// Those of the offered volume choose first.
	for _, elsewhere := range []bool{false, true} {
		for i, d := range disks {
			if elsewhere != (d.Volume != "") {
				continue
			}
			in, name := c.disk(d.Path).In, path.Base(d.Path)
			owner, storage := afterOwner.FindString(name), cmp.Or(layouts[in.ID].Storage, in.Name)+":"
			rest := name[len(owner):]
			if original, returns := strings.CutPrefix(rest, in.Name+"-disk-"); returns && !taken[storage+owner+"disk-"+original] {
				name = owner + "disk-" + original
			}
			if taken[storage+name] {
				name = fmt.Sprintf("%s%s-%s", owner, cmp.Or(d.Volume, "mirrored"), rest)
			}
			names[i], taken[storage+name] = name, true
		}
	}
	return names
}
