package protect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/image"
	"trinas/agent/internal/guestformat"
	"trinas/agent/pve"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Guest is a guest's configuration and its disks in one volume, at one moment. It is stored as JSON
// (record.go), so its fields are a format.
type Guest struct {
	ID     string           `json:"guest"`
	Config *pve.GuestConfig `json:"config,omitempty"` // without snapshots; nil without Proxmox
	Disks  []Disk           `json:"disks"`

	Unprotected string   `json:"-"` // why a point would not hold the whole guest
	LeftOut     []string `json:"-"` // the keys of the disks that the admin has excluded

	lock       string // Proxmox's
	incomplete bool   // the configuration names a disk that the volume lacks
}

// Disk is one of a guest's files.
type Disk struct {
	Path text.Name     `json:"path"`
	File volume.FileID `json:"file"`
	Gen  uint32        `json:"gen"`
	// Source is its volume ID in the configuration; "" for a backing file, or without Proxmox.
	Source  string `json:"source,omitempty"`
	Unused  bool   `json:"unused,omitempty"`  // it is detached, so only the trash keeps it
	Backing bool   `json:"backing,omitempty"` // a qcow2 image refers to it by its name
}

// Ref names the disk in an operation.
func (d Disk) Ref() volume.FileRef {
	return volume.FileRef{File: d.File, Gen: d.Gen, Path: string(d.Path)}
}

// attached returns the disks that a point holds.
func (g Guest) attached() []Disk {
	return slices.DeleteFunc(slices.Clone(g.Disks), func(d Disk) bool { return d.Unused })
}

// Changing reports whether Proxmox or a restore is exchanging the guest's disks.
func (g Guest) Changing() bool {
	return g.lock == "create" || g.lock == "destroyed" || g.lock == "rollback" || g.lock == "clone"
}

// GuestOf returns the number of the guest whose directory has file, or "".
func GuestOf(file string) string {
	if id := path.Base(path.Dir(file)); guestNumber.MatchString(id) && strings.HasPrefix(file, image.Folder+"/") {
		return id
	}
	return ""
}

// CompareGuests orders guests' numbers.
func CompareGuests(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// inventory is what Proxmox knows. Without Proxmox it is empty.
type inventory struct {
	only    string // the one guest that was asked for; "": all
	configs map[int]pve.GuestConfig
	layouts []pve.Layout

	// forMirror adds the backing files that belong to templates to a guest's disks, and leaves out
	// those that are excluded from replication.
	forMirror bool
}

func (s *Service) readInventory(only string) (inv inventory, err error) {
	vmid, _ := strconv.Atoi(only)
	inv.only = only
	if inv.configs, err = s.proxmox.GuestConfigs(vmid); err == nil && len(inv.configs) > 0 {
		inv.layouts, err = s.proxmox.Layouts()
	}
	if err != nil {
		return inv, fmt.Errorf("read the guests' configurations: %w", err)
	}
	return inv, nil
}

// config returns a guest's whole configuration, or nil.
func (inv inventory) config(guest string) *pve.GuestConfig {
	vmid, _ := strconv.Atoi(guest)
	if c, exists := inv.configs[vmid]; exists {
		return &c
	}
	return nil
}

// layoutOf returns a storage's layout if it is in this volume, or nil.
func (inv inventory) layoutOf(storage, volumeName string) *pve.Layout {
	if at := slices.IndexFunc(inv.layouts, func(l pve.Layout) bool { return l.Storage == storage && l.Volume == volumeName }); at >= 0 {
		return &inv.layouts[at]
	}
	return nil
}

// storages returns those that have the guest's attached disks.
func (g Guest) storages() (storages []string) {
	if g.Config == nil {
		return nil
	}
	for _, d := range g.Config.Disks() {
		if d.Storage != "" && !d.Unused() && !d.CDROM && !slices.Contains(storages, d.Storage) {
			storages = append(storages, d.Storage)
		}
	}
	return storages
}

// finder finds the disks of a volume's guests.
type finder struct {
	guestVolume
	inv   inventory
	files map[string]volume.Attr // those below image.Folder
}

// guests returns the guests that have disks in the volume, by number. A directory in image.Folder
// that no configuration belongs to is a guest of its own.
func (v guestVolume) guests(ctx context.Context, inv inventory) (map[string]Guest, error) {
	f := finder{guestVolume: v, inv: inv, files: map[string]volume.Attr{}}
	top, err := v.Find(ctx, image.Folder)
	var entries []image.Entry
	if err == nil && top.Type == volume.Directory {
		entries, err = image.Entries(ctx, v.node, v.ID, image.NewEntry(image.Folder, top), func(e image.Entry) bool {
			return path.Dir(string(e.Path)) == image.Folder && (inv.only == "" || path.Base(string(e.Path)) == inv.only)
		})
	}
	if err != nil {
		return nil, err
	}
	out := map[string]Guest{}
	for _, e := range entries {
		file, id := string(e.Path), GuestOf(string(e.Path))
		f.files[file] = e.Attr
		if id != "" && inv.config(id) == nil && e.Attr.Type == volume.Regular && slices.Contains([]string{".raw", ".qcow2", ".vmdk", ".img"}, path.Ext(file)) {
			g := out[id]
			g.ID = id
			g.add(Disk{Path: e.Path, File: e.Attr.File, Gen: e.Attr.Gen})
			out[id] = g
		}
	}
	for _, vmid := range slices.Sorted(maps.Keys(inv.configs)) {
		if guestformat.IsTestCopy(inv.configs[vmid]) {
			continue
		}
		g, err := f.configured(ctx, inv.configs[vmid])
		if err != nil {
			return nil, err
		}
		if len(g.Disks) > 0 {
			out[g.ID] = g
		}
	}
	return out, nil
}

// add adds a disk, unless the guest has that file already.
func (g *Guest) add(d Disk) (added bool) {
	if slices.ContainsFunc(g.Disks, func(other Disk) bool { return other.File == d.File }) {
		return false
	}
	if g.Disks = append(g.Disks, d); len(g.attached()) > volume.MaxTogether {
		g.Unprotected = fmt.Sprintf("it has more than %d disk files", volume.MaxTogether)
	}
	return true
}

// withoutState removes what describes an operation or a snapshot, and not the guest.
func withoutState(c pve.GuestConfig) *pve.GuestConfig {
	return new(c.Edited(func(key, value string) string {
		if key == "lock" || key == "parent" || key == "vmstate" || strings.HasPrefix(key, "running") {
			return ""
		}
		return value
	}))
}

// guestOfConfig returns a guest without its disks.
func guestOfConfig(c pve.GuestConfig) Guest {
	return Guest{ID: strconv.Itoa(c.VMID), Config: withoutState(c), lock: c.Value("lock")}
}

// configured finds the disks that a configuration names.
func (f finder) configured(ctx context.Context, c pve.GuestConfig) (Guest, error) {
	g := guestOfConfig(c)
	for _, cd := range c.Disks() {
		layout, optional := f.inv.layoutOf(cd.Storage, f.Name), cd.Unused() || cd.CDROM
		if !optional && (f.inv.forMirror && cd.NoReplicate || layout == nil && cd.NoBackup) {
			g.LeftOut = append(g.LeftOut, cd.Key)
			continue
		}
		if layout == nil || cd.CDROM && !cd.CloudInit() {
			if !optional && (cd.Storage != "" || c.Kind == "vm") { // a bind mount is not expected in a point
				g.Unprotected = fmt.Sprintf("its disk %s (%s) is not in this volume: move it here, or exclude it from backups", cd.Key, cd.Source)
			}
			continue
		}
		file, _ := layout.Path(cd.Volname)
		attr, err := f.find(ctx, file)
		if err == nil && attr.Type == volume.Regular {
			err = f.addChain(ctx, &g, Disk{Path: text.Name(file), File: attr.File, Gen: attr.Gen, Source: cd.Source, Unused: cd.Unused()}, attr)
		} else if !optional {
			g.incomplete, g.Unprotected = true, fmt.Sprintf("its disk %s (%s) does not exist: restore it, or remove it from the guest", cd.Key, cd.Source)
		}
		if err != nil {
			return g, err
		}
	}
	return g, nil
}

func (f finder) find(ctx context.Context, file string) (volume.Attr, error) {
	if attr, listed := f.files[file]; listed {
		return attr, nil
	}
	return f.Find(ctx, file)
}

// addChain adds a disk and its backing files in the same directory. A backing file elsewhere is a
// template's disk, which does not change, and which Proxmox does not remove while it has clones.
func (f finder) addChain(ctx context.Context, g *Guest, d Disk, attr volume.Attr) error {
	for g.add(d) {
		header, err := image.Describe(ctx, f.node, f.ID, string(d.Path), attr)
		dir := path.Dir(string(d.Path))
		backing := path.Join(dir, string(header.Parent))
		if err != nil || header.Parent == "" || path.Dir(backing) != dir && (!f.inv.forMirror || GuestOf(backing) == "") {
			return err
		}
		if attr, err = f.find(ctx, backing); err != nil || attr.Type != volume.Regular {
			return err
		}
		d = Disk{Path: text.Name(backing), File: attr.File, Gen: attr.Gen, Unused: d.Unused, Backing: true}
	}
	return nil
}
