package protect

import (
	"context"
	"maps"
	"path"
	"slices"
	"strconv"

	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica/volume"
)

// place is a path in one of the cluster's volumes.
type place struct {
	volume volume.ID
	path   string
}

// present is all that the plan of a restore needs to know of the cluster.
type present struct {
	current  Guest            // that has the target's number; it may have no disks and no configuration
	config   *pve.GuestConfig // its whole configuration, or nil
	reserved bool             // the number has an empty configuration, which this restore or an interrupted one has made

	files  map[place]volume.Attr // those in the directories that the restore concerns
	usedBy map[place]string      // another guest whose configuration has that disk, also as a base
	named  map[fileKey][]string  // see history
	marks  lineage
	names  map[volume.ID]string // of the volumes

	storages map[string]storage
}

// findPresent fills in r.present. It needs only the volumes of the saved pieces.
func (r *restoration) findPresent(ctx context.Context) (err error) {
	r.present = present{files: map[place]volume.Attr{}, named: r.history.named, names: map[volume.ID]string{}}
	var volumes []guestVolume
	for _, v := range r.client.Volumes() {
		r.names[v.ID] = v.Name
		isSaved := slices.ContainsFunc(r.saved.Disks, func(d Disk) bool { return d.Volume == v.ID })
		if isSaved && r.history.unknown[v.ID] == nil {
			volumes = append(volumes, guestVolume{r.Service, v})
		} else if r.history.order[v.ID] != nil { // it may have marks of the kind missedVolume
			_ = v.Briefly(ctx, func(ctx context.Context) error { return r.findMarks(ctx, v) })
		}
	}
	inv, err := r.readInventory(r.target)
	if err == nil && r.proxmox.Present() {
		r.storages, err = r.readStorages()
	}
	if err == nil {
		r.useListedIDs(inv)
		r.current, err = presentGuest(ctx, inv, volumes)
	}
	r.config = inv.config(r.target)
	if r.reserved = r.config != nil && len(withoutState(*r.config).Text) == 0; r.reserved {
		r.config, r.current.Config = nil, nil
	}
	for _, v := range volumes {
		if err == nil {
			err = r.findFiles(ctx, v)
		}
	}
	if err == nil && !r.isCopy && len(r.files)+len(r.current.Disks) > 0 {
		r.usedBy, err = r.findUsers()
	}
	return err
}

// useListedIDs gives the saved guest and the present one the volume IDs that the storages list now. The plan
// can then compare IDs, and writes no others.
func (r *restoration) useListedIDs(inv inventory) {
	g := &r.saved
	if g.Config != nil {
		g.Config, g.Disks = new(*g.Config), slices.Clone(g.Disks) // a mirror passes its guest twice
	}
	for _, on := range r.storages {
		for vmid, c := range inv.configs {
			c.Text = on.WithListedIDs(c.Text)
			inv.configs[vmid] = c
		}
		if g.Config != nil {
			g.Config.Text, g.snapshots = on.WithListedIDs(g.Config.Text), on.WithListedIDs(g.snapshots)
		}
		for _, disks := range [][]Disk{g.Disks, g.lost} {
			for i, d := range disks {
				disks[i].Source = on.ListedID(d.Source)
			}
		}
		for i, p := range g.pieces {
			g.pieces[i].Source = on.ListedID(p.Source)
		}
	}
}

func (r *restoration) findFiles(ctx context.Context, v guestVolume) error {
	dirs := map[string]bool{pointsDir: r.isUndo}
	for _, d := range r.saved.Disks {
		if dir := path.Dir(string(d.Path)); d.Volume == v.ID {
			dirs[dir], dirs[path.Join(path.Dir(dir), r.target)] = true, true
			if d.basePath() != "" {
				dirs[path.Dir(d.basePath())] = true
			}
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if !dirs[dir] {
			continue
		}
		files, err := v.List(ctx, dir)
		if err != nil {
			return err
		}
		for _, f := range files {
			r.files[place{v.ID, dir + "/" + f.Name}] = f.Attr
		}
	}
	return r.findMarks(ctx, v.Volume)
}

func (r *restoration) findMarks(ctx context.Context, v store.Volume) error {
	marks, err := readMarks(ctx, v)
	r.marks = append(r.marks, marks...)
	return err
}

// findUsers reads the configurations of all other guests.
func (r *restoration) findUsers() (map[place]string, error) {
	inv, err := r.readInventory("")
	users := map[place]string{}
	for _, vmid := range slices.Sorted(maps.Keys(inv.configs)) {
		id := strconv.Itoa(vmid)
		for _, cd := range inv.configs[vmid].Disks() {
			if on, isOurs := inv.storages[cd.Storage]; isOurs && id != r.target {
				file, _ := on.Path(cd.Volname)
				users[place{on.in.ID, file}] = id
				if base := on.BasePath(cd.Volname); base != "" {
					users[place{on.in.ID, base}] = id
				}
			}
		}
	}
	return users, err
}
