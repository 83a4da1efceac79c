package mirror

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// This file has the tasks of Proxmox that exchange disks, and that may fail halfway.

func (l *life) fails() bool { return l.random.IntN(4) == 0 }

// copyData sometimes lasts long enough for the agent to see the guest in that state.
func (l *life) copyData() { time.Sleep(oneOf(l, 0, 0, 0, configSaved)) }

// configSaved is the time within which the agent saves a changed configuration.
const configSaved = 35 * time.Second

// replaceConfig writes a text, or removes the configuration if that is "".
func (s *lifeSite) replaceConfig(c pve.GuestConfig, text string) {
	if c.Text = nil; text != "" {
		c.Text = []byte(text)
	}
	s.must(s.proxmox.WriteGuest(c))
}

// copyDisk gives the guest a new disk beside d, with the lowest name that is free now.
func (l *life) copyDisk(d pve.ConfigDisk, label string) string {
	source := l.now().freeName(d.Storage, l.guest.VMID, path.Ext(d.Source))
	l.allocate(source, "")
	l.setLabel(source, label)
	return source
}

// withDisks returns a configuration without snapshots, whose only disks are the given ones, by key.
func withDisks(c pve.GuestConfig, sources map[string]string) pve.GuestConfig {
	disks := c.Disks()
	return c.Edited(func(key, value string) string {
		switch at := slices.IndexFunc(disks, func(d pve.ConfigDisk) bool { return d.Key == key }); {
		case key == "parent" || key == "template" || at >= 0 && sources[key] == "":
			return ""
		case at >= 0:
			return strings.Replace(value, disks[at].Source, sources[key], 1)
		}
		return value
	})
}

func (l *life) freeAll(sources map[string]string) {
	for _, source := range slices.Sorted(maps.Values(sources)) {
		l.free(source)
	}
}

// moveDisk follows move_vm_disk, and move_volume for a container. Only that one locks the guest.
func (l *life) moveDisk(d pve.ConfigDisk) bool {
	if d.Unused() || l.isBound(d) {
		return false
	}
	if l.guest.Kind == "ct" {
		l.set(&l.guest, "lock", "disk")
		defer l.set(&l.guest, "lock", "")
	}
	target := l.newDisk(map[string]string{"vms": "bulk", "bulk": "vms"}[d.Storage], path.Ext(d.Source), "")
	if l.copyData(); l.fails() {
		l.free(target)
		return true
	}
	l.set(&l.guest, d.Key, target)
	l.free(d.Source)
	return true
}

// fullClone follows clone_vm, which writes the new configuration after each disk. A container's has the lock "create".
func (l *life) fullClone() bool {
	original, exists := l.before.configs[oneOf(l, lifeGuests...)]
	if !exists {
		return false
	}
	n, disks, copies := l.next(), l.before.attached(original.VMID), map[string]string{}
	original.VMID = l.guest.VMID
	original = original.Edited(func(key, value string) string {
		switch key {
		case "smbios1":
			return fmt.Sprintf("uuid=00000000-0000-0000-0000-%012d", n)
		case "net0":
			return fmt.Sprintf("name=eth0,hwaddr=BC:24:11:00:%02X:%02X", n/256, n%256)
		}
		return value
	})
	lock := map[string]string{"vm": "clone", "ct": "create"}[original.Kind]
	l.replaceConfig(original, "lock: "+lock+"\n")
	for _, d := range disks {
		copies[d.Key] = l.copyDisk(d, fmt.Sprintf("d%d.0", l.next()))
		l.writeGuest(withDisks(original, copies).With("lock", lock))
	}
	if l.copyData(); l.fails() {
		l.freeAll(copies)
		l.replaceConfig(original, "")
		return true
	}
	l.writeGuest(withDisks(original, copies))
	delete(l.usual, original.VMID)
	return true
}

// rollBack follows snapshot_rollback. After a failure, the admin unlocks the guest.
func (l *life) rollBack() bool {
	all := snapshotsIn(l.guest)
	if len(all) == 0 {
		return false
	}
	name := oneOf(l, slices.Sorted(maps.Keys(all))...)
	l.writeGuest(l.guest.With("lock", "rollback"))
	for _, d := range all[name].Disks() {
		if v, file := l.locate(d.Source); path.Ext(file) == ".raw" {
			l.must(l.Node(1).Rollback(l.t.Context(), v.Name, name, []string{file}, false))
		}
		if l.fails() {
			l.writeGuest(l.guest)
			return true
		}
	}
	then := l.guest
	then.Text = all[name].Text
	l.guest = then.Edited(func(key, value string) string {
		return map[bool]string{true: value}[key != "snaptime" && key != "parent"]
	}).WithSnapshotsOf(l.guest)
	l.rescan() // __snapshot_rollback_get_unused
	return true
}

// rescan writes the configuration, with the guest's other disks as unused ones (rescan, update_disk_config).
func (l *life) rescan() {
	for _, source := range slices.Sorted(maps.Keys(l.now().disks)) {
		if ownerOf(source) == l.guest.VMID && !slices.ContainsFunc(l.guest.Disks(), func(d pve.ConfigDisk) bool { return plainSource(d.Source) == source }) {
			l.guest = l.guest.With(freeKey(l.guest, "unused"), l.withBase(source))
		}
	}
	l.writeGuest(l.guest)
}

// restoreBackup is a mistaken qmrestore --force or pct restore --force. The backup may lack a disk.
func (l *life) restoreBackup() bool {
	vmid, disks := l.guest.VMID, l.before.attached(l.guest.VMID)
	if len(disks) == 0 || slices.ContainsFunc(l.guest.Disks(), func(d pve.ConfigDisk) bool { return l.before.isShared(vmid, d.Source) || isBase(d.Source) }) {
		return false
	}
	time.Sleep(configSaved)
	disks = disks[:max(1, len(disks)-l.random.IntN(2))]
	restored := map[string]string{}
	allocate := func() {
		for _, d := range disks {
			restored[d.Key] = l.copyDisk(d, fmt.Sprint(diskOf(l.before.at(vmid, d.Key)), ".", l.next()))
		}
	}
	l.writeGuest(l.guest.With("lock", "create")) // create_and_lock_config
	if l.guest.Kind == "ct" {                    // create_vm in API2/LXC.pm: create_disks, and then destroy_lxc_container
		allocate()
		l.freeOwnDisks(l.before, vmid)
		l.replaceConfig(l.guest, "lock: create\n")
	} else { // restore_vma_archive drops the lock, and restore_proxmox_backup_archive keeps it
		l.replaceConfig(l.guest, oneOf(l, "memory: 128\n", "memory: 128\nlock: create"))
		l.cleanUpOldDisks(disks)
		allocate() // restore_allocate_devices
	}
	l.usual[vmid] = l.before
	if l.copyData(); l.fails() {
		l.freeAll(restored) // restore_destroy_volumes, or destroy_disks and destroy_config
		l.replaceConfig(l.guest, map[string]string{"vm": "memory: 128\n"}[l.guest.Kind])
	} else {
		l.guest = withDisks(l.guest, restored)
		l.set(&l.guest, "memory", fmt.Sprint(l.next()))
		l.rescan()
	}
	l.copyData()
	l.before = l.now()
	l.restoreTo(control.RestoreRequest{Guest: l.id()}, l.usual[vmid])
	return true
}

// cleanUpOldDisks follows restore_cleanup_oldconf. It leaves the snapshots of unused disks behind, on any storage.
func (l *life) cleanUpOldDisks(inBackup []pve.ConfigDisk) {
	for _, d := range inBackup {
		l.free(d.Source)
	}
	for s, source := range l.unknownSnapshots(l.now()) {
		if slices.ContainsFunc(l.before.attached(l.guest.VMID), func(d pve.ConfigDisk) bool { return d.Source == source }) {
			_, file := l.locate(source)
			l.must(l.Node(1).DeleteSnapshot(l.t.Context(), s.volume, s.name, []string{file}))
		} else if ownerOf(source) == l.guest.VMID {
			l.left[s] = true
		}
	}
}

// freeOwnDisks frees the attached disks, then the unused ones, and then those that no configuration names.
func (s *lifeSite) freeOwnDisks(m moment, vmid int) {
	var sources []string
	for _, d := range slices.Concat(m.attached(vmid), m.configs[vmid].Disks()) {
		sources = append(sources, plainSource(d.Source))
	}
	sources = append(sources, slices.Sorted(maps.Keys(m.disks))...)
	for i, source := range sources {
		if ownerOf(source) == vmid && slices.Index(sources, source) == i {
			s.free(source)
		}
	}
}

// destroy follows destroy_vm and destroy_lxc_container, with --destroy-unreferenced-disks. The lock comes only after the disks.
func (s *lifeSite) destroy(m moment, vmid int) {
	s.freeOwnDisks(m, vmid)
	if c, exists := m.configs[vmid]; exists {
		s.replaceConfig(c, "lock: destroyed\n")
		s.replaceConfig(c, "")
	}
}
