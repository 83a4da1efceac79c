package mirror

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"trinas/agent/pve"
	"trinas/replica/volume"
)

// This file has what Proxmox does to a guest in TestSim_GuestLives. A step returns false if Proxmox would refuse it.
// Each follows the order of writes, locks and deletions in the function that its comment names, from qemu-server,
// pve-container or pve-guest-common. lifetasks_test.go has the long tasks.

// persistentVolume belongs to no guest, as in Kubernetes.
const persistentVolume = "vms:9999/vm-9999-pvc-1.a.raw"

// lxcLines are as guides for Docker have them.
const lxcLines = "lxc.cap.drop:\nlxc.cgroup2.devices.allow = c 10:200 rwm \r\n"

func oneOf[T any](l *life, list ...T) T { return list[l.random.IntN(len(list))] }

func (l *life) next() int { l.counter++; return l.counter }

func (l *life) newDisk(storage, ext, backing string) string {
	source := l.before.freeName(storage, l.guest.VMID, ext)
	l.allocate(source, backing)
	l.setLabel(source, fmt.Sprintf("d%d.0", l.next()))
	return source
}

func (l *life) anyNewDisk() string {
	return l.newDisk(oneOf(l, "vms", "vms", "bulk"), oneOf(l, ".raw", ".raw", ".qcow2"), "")
}

// freeKey returns the first unused key with a prefix, or with that of the guest's disks if it is "".
func freeKey(c pve.GuestConfig, prefix string) string {
	if prefix == "" {
		prefix = map[string]string{"vm": "scsi", "ct": "mp"}[c.Kind]
	}
	for n := 0; ; n++ {
		if key := fmt.Sprint(prefix, n); c.Value(key) == "" {
			return key
		}
	}
}

func isSystem(d pve.ConfigDisk) bool { return d.Key == "scsi0" || d.Key == "rootfs" }

func isTemplate(c pve.GuestConfig) bool { return c.Value("template") != "" }

func isBase(source string) bool { return strings.HasPrefix(path.Base(source), "base-") }

// onDisk returns a step that acts on one of the guest's disks.
func onDisk(act func(*life, pve.ConfigDisk) bool) func(*life) bool {
	return func(l *life) bool {
		disks := l.guest.Disks()
		if len(disks) == 0 || isTemplate(l.guest) {
			return false
		}
		d := oneOf(l, disks...)
		return !isBase(d.Source) && act(l, d)
	}
}

// isBound reports whether a snapshot or another guest needs a disk.
func (l *life) isBound(d pve.ConfigDisk) bool {
	return l.before.isShared(l.guest.VMID, d.Source) || strings.Count(string(l.guest.Text), d.Source) > 1
}

// create makes a VM, a container, or a linked clone of a template (create_vm, clone_vm).
func (l *life) create() bool {
	n, template := l.next(), l.before.configs[oneOf(l, lifeGuests...)]
	l.guest.Kind, l.guest.Node = "vm", "node1"
	l.guest.Text = fmt.Appendf(nil, "boot: order=scsi0\nname: %s\nsmbios1: uuid=00000000-0000-0000-0000-%012d\n", oneOf(l, "shop", "mail"), n)
	storage, base, _ := strings.Cut(template.Value("scsi0"), ":")
	switch {
	case isTemplate(template) && path.Ext(base) == ".qcow2":
		l.set(&l.guest, "scsi0", strings.Replace(l.newDisk(storage, ".qcow2", "../"+base), ":", ":"+base+"/", 1))
	case n%3 == 0:
		l.guest.Kind = "ct"
		l.guest.Text = fmt.Appendf(nil, "hostname: web\nnet0: name=eth0,hwaddr=BC:24:11:00:%02X:%02X\nunprivileged: 1\n", n/256, n%256)
		l.guest.Text = append(l.guest.Text, lxcLines...)
		l.set(&l.guest, "rootfs", l.newDisk("vms", ".raw", ""))
	default:
		l.set(&l.guest, "scsi0", l.newDisk("vms", oneOf(l, ".raw", ".qcow2"), ""))
	}
	delete(l.usual, l.guest.VMID)
	return true
}

// changeModes adds a site's storages again. Its guests and points keep IDs that may no longer be listed.
func (l *life) changeModes() bool {
	oneOf(l, l.lifeSite, l.far).setModes(l.random.Uint64())
	return true
}

func (l *life) work() bool {
	for _, d := range l.before.attached(l.guest.VMID) {
		if !isBase(d.Source) {
			l.setLabel(d.Source, fmt.Sprint(diskOf(l.before.at(l.guest.VMID, d.Key)), ".", l.next()))
		}
	}
	l.set(&l.guest, "memory", fmt.Sprint(l.next()))
	return true
}

func (l *life) addDisk() bool {
	if len(l.guest.Disks()) > 3 || isTemplate(l.guest) {
		return false
	}
	l.set(&l.guest, freeKey(l.guest, ""), l.anyNewDisk())
	return true
}

// borrow attaches the persistent volume, or a disk of another guest.
func (l *life) borrow() bool {
	source := oneOf(l, persistentVolume, l.before.configs[oneOf(l, lifeGuests...)].Value("scsi1"))
	if source == "" || isBase(source) || isTemplate(l.guest) || l.before.names(l.guest.VMID, source) {
		return false
	}
	l.set(&l.guest, freeKey(l.guest, ""), source)
	return true
}

// toggle detaches a disk, or attaches an unused one (vmconfig_register_unused_drive).
func (l *life) toggle(d pve.ConfigDisk) bool {
	if isSystem(d) {
		return false
	}
	switch l.set(&l.guest, d.Key, ""); {
	case d.Unused():
		l.set(&l.guest, freeKey(l.guest, ""), d.Source)
	case ownerOf(d.Source) == l.guest.VMID:
		l.set(&l.guest, freeKey(l.guest, "unused"), d.Source)
	}
	return true
}

// removeDisk frees a disk before it writes the configuration (update_vm_api, try_deallocate_drive).
func (l *life) removeDisk(d pve.ConfigDisk) bool {
	if isSystem(d) || l.isBound(d) {
		return false
	}
	l.set(&l.guest, d.Key, "")
	key := freeKey(l.guest, "unused")
	l.set(&l.guest, key, d.Source)
	l.free(d.Source)
	l.set(&l.guest, key, "")
	return true
}

// reassign follows move_vm_disk with a target guest.
func (l *life) reassign(d pve.ConfigDisk) bool {
	other, exists := l.before.configs[oneOf(l, lifeGuests...)]
	if !exists || other.VMID == l.guest.VMID || isTemplate(other) || isSystem(d) || l.isBound(d) || plainSource(d.Source) != d.Source {
		return false
	}
	to := l.before.freeName(d.Storage, other.VMID, path.Ext(d.Source))
	l.rename(d.Source, to)
	l.set(&l.guest, d.Key, "")
	l.set(&other, freeKey(other, ""), to)
	return true
}

func (l *life) resize(d pve.ConfigDisk) bool {
	v, file := l.locate(d.Source)
	f := l.attr(v, file)
	l.run(v, f, volume.Op{Kind: volume.SetAttr, Set: volume.SetAttrs{Size: new(f.SizeBytes + 4096)}})
	return true
}

func (l *life) tag(d pve.ConfigDisk) bool {
	if l.guest.Value("tags") != "" {
		l.set(&l.guest, "tags", "")
	} else if !isSystem(d) && !d.Unused() {
		l.set(&l.guest, "tags", "prod;"+pve.ExcludeTag+d.Key)
	}
	return true
}

// snapshotsIn returns the sections of a configuration, by name.
func snapshotsIn(c pve.GuestConfig) map[string]pve.GuestConfig {
	all := map[string]pve.GuestConfig{}
	for _, section := range strings.Split(string(c.Text), "[")[1:] {
		name, text, _ := strings.Cut(section, "]")
		all[name] = pve.GuestConfig{Text: []byte(text)}
	}
	return all
}

// snapshot takes a snapshot, or deletes all (snapshot_create, snapshot_delete).
func (l *life) snapshot() bool {
	all, change := snapshotsIn(l.guest), l.Node(1).DeleteSnapshot
	l.guest = l.guest.Edited(func(key, value string) string { return map[bool]string{true: value}[key != "parent"] })
	if len(all) == 0 {
		section := l.guest.Edited(func(key, value string) string { return map[bool]string{true: value}[!strings.HasPrefix(key, "unused")] })
		if isTemplate(l.guest) || slices.ContainsFunc(section.Disks(), l.isBound) {
			return false
		}
		l.deleteLeftSnapshots()
		name := fmt.Sprint("snap", l.next()%2) // admins reuse their names
		all[name], change = section, l.Node(1).TakeSnapshot
		l.guest.Text = fmt.Appendf(l.guest.Text, "parent: %s\n\n[%[1]s]\n%ssnaptime: %d\n", name, section.Text, l.counter)
	}
	for name, section := range all {
		for _, d := range section.Disks() {
			if v, file := l.locate(d.Source); path.Ext(file) == ".raw" {
				l.must(change(l.t.Context(), v.Name, name, []string{file}))
			}
		}
	}
	l.writeGuest(l.guest)
	return true
}

// makeTemplate follows template_create.
func (l *life) makeTemplate() bool {
	disks := l.guest.Disks()
	if l.guest.Kind != "vm" || len(snapshotsIn(l.guest)) > 0 || slices.ContainsFunc(disks, func(d pve.ConfigDisk) bool {
		return d.Unused() || l.isBound(d) || strings.Contains(d.Source, "base-")
	}) {
		return false
	}
	for _, d := range disks {
		base := strings.Replace(d.Source, "/vm-", "/base-", 1)
		l.rename(d.Source, base)
		l.set(&l.guest, d.Key, base)
	}
	l.set(&l.guest, "template", "1")
	return true
}

func (l *life) destroyGuest() bool {
	vmid, own := l.guest.VMID, 0
	for source := range l.before.disks {
		if ownerOf(source) == vmid && l.before.isShared(vmid, source) {
			return false
		}
	}
	for _, d := range l.before.attached(vmid) {
		if ownerOf(d.Source) == vmid {
			own++
		}
	}
	l.destroy(l.before, vmid)
	if l.usual[vmid] = l.before; own == 0 {
		delete(l.usual, vmid)
	}
	return true
}
