package protect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"

	"trinas/agent/image"
	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// finder finds the files of guests' disks.
type finder struct {
	inv    inventory
	listed volume.ID              // the volume whose files were listed; 0: none
	files  map[string]volume.Attr // those below image.Folder
	failed map[volume.ID]error    // the other volumes that have not answered
}

func newFinder(inv inventory) *finder {
	return &finder{inv: inv, files: map[string]volume.Attr{}, failed: map[volume.ID]error{}}
}

// guests returns the guests that have disks in the volume, by number, each with its disks in all volumes.
// A directory in image.Folder that no configuration belongs to is a guest of its own. Another volume that
// does not answer makes only its own guests unprotected.
func (v guestVolume) guests(ctx context.Context, inv inventory) (map[string]Guest, error) {
	f := newFinder(inv)
	out, err := f.list(ctx, v.Volume)
	if err != nil {
		return nil, err
	}
	for _, vmid := range slices.Sorted(maps.Keys(inv.configs)) {
		c := inv.configs[vmid]
		if guestformat.IsTestCopy(c) || !inv.names(c, v.ID) {
			continue
		}
		g, err := f.configured(ctx, c)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(g.Disks, func(d Disk) bool { return d.Volume == v.ID }) {
			out[g.ID] = g
		}
	}
	return out, nil
}

// list reads the files of one volume, and returns the guests there that have no configuration.
func (f *finder) list(ctx context.Context, v store.Volume) (map[string]Guest, error) {
	top, err := v.Find(ctx, image.Folder)
	var entries []image.Entry
	if err == nil && top.Type == volume.Directory {
		entries, err = image.Entries(ctx, v.Node, v.ID, image.NewEntry(image.Folder, top), func(e image.Entry) bool {
			return path.Dir(string(e.Path)) == image.Folder && (f.inv.only == "" || path.Base(string(e.Path)) == f.inv.only)
		})
	}
	f.listed = v.ID
	out := map[string]Guest{}
	for _, e := range entries {
		file, id := string(e.Path), GuestOf(string(e.Path))
		f.files[file] = e.Attr
		if id != "" && f.inv.config(id) == nil && e.Attr.Type == volume.Regular && slices.Contains([]string{".raw", ".qcow2", ".vmdk", ".img"}, path.Ext(file)) {
			g := out[id]
			g.ID, g.Volumes, g.standalone = id, []volume.ID{v.ID}, f.inv.hasProxmox && !f.inv.forMirror
			g.add(Disk{Volume: v.ID, Path: e.Path, File: e.Attr.File, Gen: e.Attr.Gen})
			out[id] = g
		}
	}
	return out, err
}

// configured finds the disks that a configuration names.
func (f *finder) configured(ctx context.Context, c pve.GuestConfig) (Guest, error) {
	g := f.inv.guestOf(c)
	// An attached disk can also be an unused one, by its other ID. The first entry of a file counts.
	unused := slices.DeleteFunc(c.Disks(), func(d pve.ConfigDisk) bool { return !d.Unused() })
	for _, cd := range append(slices.DeleteFunc(c.Disks(), pve.ConfigDisk.Unused), unused...) {
		on, isOurs := f.inv.storages[cd.Storage]
		// Proxmox generates a cloud-init drive at each start, so it is not worth a pause.
		d := Disk{Volume: on.in.ID, Source: cd.Source, Unused: cd.Unused(), Excluded: !cd.Unused() && (f.inv.excludes(g, cd) || !slices.Contains(g.Volumes, on.in.ID))}
		required := !cd.Unused() && !cd.CDROM && !f.inv.excludes(g, cd)
		if !isOurs || cd.CDROM && !cd.CloudInit() {
			if required && (cd.Storage != "" || c.Kind == "vm") { // a bind mount is not expected in a point
				g.Unprotected = fmt.Sprintf("its disk %s (%s) is not in a volume of trinas: move it to one, or exclude it with the tag %s%[1]s", cd.Key, guestformat.WithoutSecret(cd.Source), pve.ExcludeTag)
			}
			continue
		}
		file, _ := on.Path(cd.Volname)
		found := false
		err := f.within(ctx, on.in, func(ctx context.Context) (err error) {
			found, err = f.addChain(ctx, &g, on.in, file, d)
			return err
		})
		switch {
		case err != nil && (on.in.ID == f.listed || ctx.Err() != nil):
			return g, err
		case err != nil:
			if g.incomplete = true; required {
				g.Unprotected = fmt.Sprintf("its disk %s (%s) cannot be read: %v", cd.Key, cd.Source, err)
			}
		case !found:
			if g.lacking = append(g.lacking, cd.Source); !cd.Unused() && !cd.CDROM {
				g.incomplete, g.lacksDisk = true, true
			}
			if required {
				g.Unprotected = fmt.Sprintf("its disk %s (%s) does not exist: restore it, or remove it from the guest", cd.Key, cd.Source)
			}
		}
	}
	return g, nil
}

// within calls do for a volume. It waits for another one than the listed volume only briefly, and once.
func (f *finder) within(ctx context.Context, v store.Volume, do func(context.Context) error) error {
	if v.ID == f.listed {
		return do(ctx)
	}
	if f.failed[v.ID] == nil {
		f.failed[v.ID] = v.Briefly(ctx, do)
	}
	return f.failed[v.ID]
}

func (f *finder) find(ctx context.Context, v store.Volume, file string) (volume.Attr, error) {
	if attr, listed := f.files[file]; listed && v.ID == f.listed {
		return attr, nil
	}
	return v.Find(ctx, file)
}

// addChain adds a disk and its backing files in the same directory. A backing file elsewhere is a
// template's disk, which does not change, so only its identity is recorded.
func (f *finder) addChain(ctx context.Context, g *Guest, v store.Volume, file string, d Disk) (found bool, err error) {
	for {
		attr, err := f.find(ctx, v, file)
		if err != nil || attr.Type != volume.Regular {
			return found, err
		}
		found, d.Path, d.File, d.Gen, d.Base = true, text.Name(file), attr.File, attr.Gen, 0
		if d.basePath() != "" && !f.inv.forMirror {
			base, err := f.find(ctx, v, d.basePath())
			if d.Base = base.File; err != nil {
				return true, err
			}
		}
		if !g.add(d) {
			return true, nil
		}
		header, err := image.Describe(ctx, v.Node, v.ID, file, attr)
		backing := path.Join(path.Dir(file), string(header.Parent))
		if err != nil || header.Parent == "" || path.Dir(backing) != path.Dir(file) && (!f.inv.forMirror || GuestOf(backing) == "") {
			return true, err
		}
		file, d.Source, d.Backing = backing, "", true
	}
}

// presentGuest returns the guest that an inventory is about. If that has no configuration, it consists of
// the disks in its directory in those volumes. It is incomplete if another volume does not answer.
func presentGuest(ctx context.Context, inv inventory, volumes []guestVolume) (Guest, error) {
	f := newFinder(inv)
	if c := inv.config(inv.only); c != nil {
		return f.configured(ctx, *c)
	}
	g := Guest{ID: inv.only, standalone: inv.hasProxmox}
	for _, v := range volumes {
		found, err := f.list(ctx, v.Volume)
		if err != nil {
			return g, err
		}
		g.Disks, g.Volumes = append(g.Disks, found[g.ID].Disks...), append(g.Volumes, found[g.ID].Volumes...)
		g.Unprotected = cmp.Or(g.Unprotected, found[g.ID].Unprotected)
	}
	return g, nil
}
