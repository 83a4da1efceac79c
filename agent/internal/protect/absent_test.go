package protect

import (
	"slices"
	"testing"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// Goal: a point names the attached disks that it lacks, and no CD, detached disk or disk of a snapshot.
func TestAbsentDisks(t *testing.T) {
	config := &pve.GuestConfig{Kind: "vm", Text: []byte(`ide0: local:100/vm-100-cloudinit.qcow2
ide2: local:iso/debian.iso,media=cdrom
scsi0: vms:100/vm-100-disk-0.raw
scsi1: local:100/vm-100-disk-0.raw,backup=0
scsi2: /dev/disk/by-id/ata-1
unused0: local:100/vm-100-disk-1.raw

[before]
scsi3: local:100/vm-100-disk-2.raw
`)}
	want := []control.AbsentDisk{{Key: "scsi1", Source: "local:100/vm-100-disk-0.raw", NoBackup: true}, {Key: "scsi2", Source: "/dev/disk/by-id/ata-1"}}
	if got := AbsentDisks(config, []control.PointDisk{{Key: "scsi0"}, {Backing: true}}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := AbsentDisks(nil, nil); got != nil {
		t.Errorf("without a configuration: %v", got)
	}
}
