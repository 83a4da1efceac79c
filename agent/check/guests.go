package check

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/pve"
	"trinas/replica/text"
)

// checkGuests lists the storages and the disks that Proxmox's defaults keep from NBD, instant snapshots or discard.
// What an admin has chosen explicitly is left out. It also lists the tags that exclude no disk.
func checkGuests(_ context.Context, s Subject, h Host) (found []Finding) {
	dir := pve.Dir(filepath.Join(h.Root, s.Config.PVE.Dir))
	if s.Config.PVE.Dir == "" || !dir.Present() {
		return nil
	}
	storages, err := dir.Storages()
	var guests map[int]pve.GuestConfig
	if err == nil {
		guests, err = dir.GuestConfigs(0)
	}
	if err != nil {
		return []Finding{guestsCheck.warning("Proxmox's configuration cannot be read: "+err.Error(), "run this as root, and see systemctl status pve-cluster")}
	}
	byID := map[string]pve.Storage{}
	for _, st := range storages {
		if byID[st.ID] = st; st.Formats == "" {
			found = append(found, guestsCheck.warning("storage "+st.ID+" offers qcow2, so Proxmox's dialogs choose it for new disks",
				fmt.Sprintf("pvesm set %s --trinas-formats raw (or all, to keep qcow2)", st.ID)))
		}
	}
	for _, vmid := range slices.Sorted(maps.Keys(guests)) {
		for _, tag := range guests[vmid].UnmatchedTags() {
			found = append(found, guestsCheck.warning(fmt.Sprintf("the tag %s of guest %d names no disk, so it excludes nothing", text.Line(tag), vmid),
				"correct or remove the tag in Proxmox"))
		}
		if g := guests[vmid]; g.Kind == "vm" && g.Value("template") != "1" {
			for _, d := range g.Disks() {
				if st, ours := byID[d.Storage]; ours && dataDisk.MatchString(d.Key) && !d.CDROM && !d.CloudInit() {
					found = append(found, judgeGuestDisk(g, d, st)...)
				}
			}
		}
	}
	if found == nil {
		found = []Finding{guestsCheck.ok("no storage or disk has Proxmox's defaults of qcow2 and no discard")}
	}
	return found
}

// dataDisk matches the keys of disks that have the option discard.
var dataDisk = regexp.MustCompile(`^(ide|sata|scsi|virtio)[0-9]+$`)

func judgeGuestDisk(g pve.GuestConfig, d pve.ConfigDisk, st pve.Storage) []Finding {
	disk, entry := fmt.Sprintf("disk %s of VM %d", d.Key, g.VMID), g.Value(d.Key)
	switch {
	case d.Format() == "qcow2" && st.Formats != "all":
		return []Finding{guestsCheck.warning(disk+" is qcow2, which has no NBD, no instant snapshots and no discard",
			fmt.Sprintf("on %s, once the VM has no snapshots: qm disk move %d %s %s --format raw --delete", g.Node, g.VMID, d.Key, st.ID))}
	case d.Format() == "raw" && !strings.Contains(entry, ",discard="):
		quoted := "'" + strings.ReplaceAll(text.Line(entry)+",discard=on", "'", `'\''`) + "'"
		return []Finding{guestsCheck.warning(disk+" has no discard, so space that the guest frees is never reclaimed",
			fmt.Sprintf("on %s: qm set %d --%s %s (or discard=ignore, to keep it so)", g.Node, g.VMID, d.Key, quoted))}
	}
	return nil
}
