package downgrade

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"trinas/agent/pve"
	"trinas/replica"
)

// lastWithoutBlockNames is the newest release that knows neither trinas-mode nor IDs such as vms:vm-100-disk-0.
const lastWithoutBlockNames = "0.6.0"

// storageObstacles returns the storages and the volume IDs that a release would not understand. Proxmox cannot
// change a fixed option or respell an ID, so the steps edit its files.
func storageObstacles(dir pve.Dir, release string) (found []string) {
	newestFirst := replica.OlderReleases()
	if slices.Index(newestFirst, release) < slices.Index(newestFirst, lastWithoutBlockNames) || !dir.Present() {
		return nil
	}
	layouts, err := dir.Layouts()
	var configs map[int]pve.GuestConfig
	if err == nil {
		configs, err = dir.GuestConfigs(0)
	}
	if err != nil {
		return []string{fmt.Sprintf("Proxmox's configuration cannot be read: %v: run this as root, and see systemctl status pve-cluster", err)}
	}
	for _, l := range layouts {
		if l.Volume == "" {
			continue
		}
		if l.Mode != "" {
			found = append(found, fmt.Sprintf("storage %s has trinas-mode %s, which release %s does not know: delete that line from %s/storage.cfg, "+
				"and run pvesm set %[1]s --trinas-formats raw to keep new disks raw", l.Storage, l.Mode, release, dir))
		}
		var guests []string
		for _, vmid := range slices.Sorted(maps.Keys(configs)) {
			if text := configs[vmid].Text; !bytes.Equal(pve.Layout{Storage: l.Storage}.WithListedIDs(text), text) {
				guests = append(guests, strconv.Itoa(vmid))
			}
		}
		if len(guests) > 0 {
			found = append(found, fmt.Sprintf("guests have disks with block names on storage %s, which release %s cannot find: while Proxmox runs no task for them, run: %s",
				l.Storage, release, toDirectoryNames(dir, l.Storage, guests)))
		}
	}
	return found
}

// toDirectoryNames returns a shell command that rewrites guests' IDs. Its loop covers the base of a linked clone.
func toDirectoryNames(dir pve.Dir, storage string, guests []string) string {
	script := `:a; s#([ =,:]` + regexp.QuoteMeta(storage) + `:([0-9]+/[^/, ]+/)?)((vm|base)-([0-9]+)-[^/, ]+)#\1\5/\3.raw#; ta`
	return fmt.Sprintf("for id in %s; do sed -i -E '%s' %s/nodes/*/*/$id.conf; done", strings.Join(guests, " "), script, dir)
}
