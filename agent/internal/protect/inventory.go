package protect

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/internal/guestformat"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica/volume"
)

// This file has what follows from a guest's configuration alone.

// inventory is what Proxmox knows. Without Proxmox it is empty.
type inventory struct {
	only       string // the one guest that was asked for; "": all
	configs    map[int]pve.GuestConfig
	storages   map[string]storage // those of trinas, by name
	hasProxmox bool

	// forMirror adds the backing files that belong to templates to a guest's disks, and leaves out
	// those that are excluded from replication.
	forMirror bool
}

// storage is a storage of Proxmox whose volume exists.
type storage struct {
	pve.Layout
	in store.Volume
}

func (s *Service) readInventory(only string) (inv inventory, err error) {
	vmid, _ := strconv.Atoi(only)
	inv.only, inv.hasProxmox = only, s.proxmox.Present()
	if inv.configs, err = s.proxmox.GuestConfigs(vmid); err == nil && len(inv.configs) > 0 {
		inv.storages, err = s.readStorages()
	}
	if err != nil {
		return inv, fmt.Errorf("read the guests' configurations: %w", err)
	}
	return inv, nil
}

func (s *Service) readStorages() (map[string]storage, error) {
	layouts, err := s.proxmox.Layouts()
	storages, volumes := map[string]storage{}, s.client.Volumes()
	for _, l := range layouts {
		if at := slices.IndexFunc(volumes, func(v store.Volume) bool { return v.Name == l.Volume }); at >= 0 {
			storages[l.Storage] = storage{l, volumes[at]}
		}
	}
	return storages, err
}

func (inv inventory) equals(other inventory) bool {
	return reflect.DeepEqual(inv.configs, other.configs) && maps.EqualFunc(inv.storages, other.storages, func(a, b storage) bool {
		return a.in.ID == b.in.ID && reflect.DeepEqual(a.Layout, b.Layout)
	})
}

// config returns a guest's whole configuration, or nil.
func (inv inventory) config(guest string) *pve.GuestConfig {
	vmid, _ := strconv.Atoi(guest)
	if c, exists := inv.configs[vmid]; exists {
		return &c
	}
	return nil
}

// names reports whether a configuration names a disk in a volume, whether that is protected or not.
func (inv inventory) names(c pve.GuestConfig, in volume.ID) bool {
	return slices.ContainsFunc(c.Disks(), func(d pve.ConfigDisk) bool { return inv.storages[d.Storage].in.ID == in })
}

// guestOf returns a guest without its disks.
func (inv inventory) guestOf(c pve.GuestConfig) Guest {
	g := Guest{ID: strconv.Itoa(c.VMID), Config: withoutState(c), lock: c.Value("lock"), snapshots: snapshotsOf(c), Volumes: inv.volumesOf(c)}
	for _, d := range c.Disks() {
		if !d.Unused() && !d.CDROM && inv.excludes(g, d) {
			g.LeftOut = append(g.LeftOut, d.Key)
		}
	}
	return g
}

// excludes reports whether the admin has left a disk out. backup=0 does that only outside the guest's
// volumes, which was the way to protect a guest with several storages up to release 0.5.0.
func (inv inventory) excludes(g Guest, d pve.ConfigDisk) bool {
	return inv.isSkipped(d) || d.NoBackup && !slices.Contains(g.Volumes, inv.storages[d.Storage].in.ID)
}

func (inv inventory) isSkipped(d pve.ConfigDisk) bool {
	return d.Excluded || inv.forMirror && d.NoReplicate
}

// volumesOf returns Guest.Volumes. A disk with backup=0 adds its volume only if all others have that too.
func (inv inventory) volumesOf(c pve.GuestConfig) (volumes []volume.ID) {
	disks := slices.DeleteFunc(c.Disks(), func(d pve.ConfigDisk) bool {
		return d.Unused() || d.CDROM || inv.isSkipped(d) || inv.storages[d.Storage].in.ID == 0
	})
	if slices.ContainsFunc(disks, func(d pve.ConfigDisk) bool { return !d.NoBackup }) {
		disks = slices.DeleteFunc(disks, func(d pve.ConfigDisk) bool { return d.NoBackup })
	}
	boot := guestformat.BootDevices(c)
	rank := func(d pve.ConfigDisk) int {
		if at := slices.Index(boot, d.Key); at >= 0 {
			return at
		}
		return len(boot)
	}
	slices.SortStableFunc(disks, func(a, b pve.ConfigDisk) int { return cmp.Compare(rank(a), rank(b)) })
	for _, d := range disks {
		if id := inv.storages[d.Storage].in.ID; !slices.Contains(volumes, id) {
			volumes = append(volumes, id)
		}
	}
	return volumes
}

// withoutState removes what describes an operation or a snapshot, and not the guest.
func withoutState(c pve.GuestConfig) *pve.GuestConfig {
	return new(c.Edited(func(key, value string) string {
		if key == "lock" || key == "parent" || isMemoryState(key) {
			return ""
		}
		return value
	}))
}

func isMemoryState(key string) bool { return key == "vmstate" || strings.HasPrefix(key, "running") }
