package check

import (
	"slices"
	"testing"
)

// Goal: each default of Proxmox's dialogs is listed with its command. Explicit choices, other storages, and drives
// without the option discard are not.
func TestCheckGuests(t *testing.T) {
	h := fakeHost(t, map[string]string{
		"etc/pve/storage.cfg": "trinas: old\n\ntrinas: vms\n\ttrinas-formats raw\n\ntrinas: any\n\ttrinas-formats all\n\ndir: local\n\tpath /x\n",
		"etc/pve/nodes/n2/qemu-server/100.conf": "scsi0: vms:100/vm-100-disk-0.qcow2,size=8G\nscsi1: vms:100/vm-100-disk-1.raw,serial=it's,size=8G\n" +
			"scsi2: vms:100/vm-100-disk-2.raw,discard=ignore\nscsi3: any:100/vm-100-disk-3.qcow2\nscsi4: local:100/vm-100-disk-4.qcow2\n" +
			"efidisk0: vms:100/vm-100-disk-5.raw\nide2: vms:100/vm-100-cloudinit.qcow2,media=cdrom\nunused0: vms:100/vm-100-disk-6.qcow2\n",
		"etc/pve/nodes/n2/lxc/101.conf": "rootfs: vms:101/vm-101-disk-0.raw\nmp0: vms:101/vm-101-disk-1.raw\ntags: web;trinas-exclude-mp0;trinas-exclude-mp1\n",
	})
	var got []string
	for _, f := range checkGuests(t.Context(), subject(), h) {
		got = append(got, f.Do)
	}
	if want := []string{
		"pvesm set old --trinas-formats raw (or all, to keep qcow2)",
		"on n2, once the VM has no snapshots: qm disk move 100 scsi0 vms --format raw --delete",
		`on n2: qm set 100 --scsi1 'vms:100/vm-100-disk-1.raw,serial=it'\''s,size=8G,discard=on' (or discard=ignore, to keep it so)`,
		"correct or remove the tag in Proxmox",
	}; !slices.Equal(got, want) {
		t.Errorf("the commands are %q", got)
	}
}
