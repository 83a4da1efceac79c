package pve

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"
)

// StorageUse says who uses a host's disks, according to Proxmox's configuration.
type StorageUse struct {
	// VolumeGroups and ZFSPools have those of the host's storages. The value is true if several hosts share one.
	VolumeGroups, ZFSPools map[string]bool
	// Devices has the paths below /dev that guests name, and Controllers the PCI addresses that are passed through. An
	// address may lack its function. The values are guests.
	Devices, Controllers map[string]int
}

var (
	devicePath = regexp.MustCompile(`/dev/[^,\s"']+`)
	pciAddress = regexp.MustCompile(`\b([0-9a-f]{4,}:)?([0-9a-f]{2}:[0-9a-f]{2}(\.[0-7])?)\b`)
)

// StorageUse reads that of a node. It is empty without Proxmox. The agent's proxy has no right to do this.
func (d Dir) StorageUse(node string) (StorageUse, error) {
	u := StorageUse{map[string]bool{}, map[string]bool{}, map[string]int{}, map[string]int{}}
	if !d.Present() {
		return u, nil
	}
	storages, err1 := d.read("storage.cfg")
	mappings, err2 := d.read("mapping/pci.cfg")
	isThis := func(name string) bool { return strings.EqualFold(name, node) }
	for _, s := range parseSections(storages) {
		nodes, shared := list(s.values["nodes"]), s.on("shared") || s.values["base"] != ""
		switch pool, _, _ := strings.Cut(s.values["pool"], "/"); {
		case !shared && len(nodes) > 0 && !slices.ContainsFunc(nodes, isThis):
		case s.kind == "zfspool":
			u.ZFSPools[pool] = false
		case s.values["vgname"] != "":
			u.VolumeGroups[s.values["vgname"]] = u.VolumeGroups[s.values["vgname"]] || shared
		}
	}
	controllers := mappedPaths(mappings, isThis)
	err3 := d.eachGuest(0, func(c GuestConfig) { u.addGuest(c, isThis(c.Node), controllers) })
	return u, errors.Join(err1, err2, err3)
}

// addGuest includes its snapshots and pending changes. On another node, only a disk's ID or a mapping means the same hardware.
func (u StorageUse) addGuest(c GuestConfig, isHere bool, controllers map[string][]string) {
	for l := range c.lines() {
		for _, path := range devicePath.FindAllString(l.Value, -1) {
			if isHere || strings.HasPrefix(path, "/dev/disk/by-id/") {
				u.Devices[path] = c.VMID
			}
		}
		if !strings.HasPrefix(l.Key, "hostpci") {
			continue
		}
		for _, word := range list(l.Value) {
			if id, isMapped := strings.CutPrefix(word, "mapping="); isMapped {
				word = strings.Join(controllers[id], ";")
			} else if !isHere {
				continue
			}
			for _, m := range pciAddress.FindAllStringSubmatch(word, -1) {
				u.Controllers[cmp.Or(m[1], "0000:")+m[2]] = c.VMID
			}
		}
	}
}
