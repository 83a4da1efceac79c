package prepare

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/internal/program"
	"trinas/agent/pve"
)

// recordedHost answers with the output of util-linux 2.38, LVM 2.03 and OpenZFS 2.3 on a host of test/hosts. That has the
// ZFS pool rpool on nvme0n2. On nvme0n3, it has the groups ubuntu-vg (p1, p2) and pve (p3), and the mirror tank (p4, p5).
// script changes its files, and may edit the output.
func recordedHost(t *testing.T, script string) Host {
	top := t.TempDir()
	recording, err := filepath.Abs("testdata/host.txt")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := program.Output(t.Context(), "sh", "-ec", `cp "$1" "$0"; cd "$0"
		mkdir -p sys/module/zfs proc/self pve/mapping pve/nodes/n1/qemu-server pve/nodes/n2/qemu-server
		for n in 1 2 3; do
			mkdir -p sys/class/block/nvme0n$n sys/0000:0$n:00.0/nvme0
			ln -s "$0/sys/0000:0$n:00.0/nvme0" sys/class/block/nvme0n$n/device
			echo pcie >sys/class/block/nvme0n$n/device/transport
		done
		printf 'rpool/ROOT / zfs rw 0 0\ntank /tank zfs rw 0 0\n' >proc/self/mounts
		printf 'lvmthin: local-lvm\n\tvgname pve\n' >pve/storage.cfg
		here=pve/nodes/n1/qemu-server/100.conf there=pve/nodes/n2/qemu-server/100.conf
		scsi() {
			sed -i "s/nvme0n3/sdzz/; /sdzz/,\$s/\"tran\": \"nvme\"/\"tran\": \"$1\"/" host.txt
			mkdir -p sys/class/block/sdzz sys/host7/disk sys/class/scsi_host/host7
			ln -s "$0/sys/host7/disk" sys/class/block/sdzz/device
			echo "$2" >sys/class/scsi_host/host7/proc_name
		}
		`+script, top, recording); err != nil {
		t.Fatal(err)
	}
	h := Host{Proxmox: pve.Dir(top + "/pve"), Name: "n1"}
	h.Machine.Root = top
	h.Machine.Run = func(_ context.Context, name string, args ...string) ([]byte, error) {
		all, err := os.ReadFile(top + "/host.txt")
		_, out, found := strings.Cut(string(all), fmt.Sprintf("$ %s %s\n", name, strings.Join(args, " ")))
		if out, _, _ = strings.Cut(out, "$ "); !found {
			err = fmt.Errorf("%s has failed", name)
		}
		return []byte(out), err
	}
	return h
}

// Goal: a group or a pool is recommended only with evidence, and refused if a guest or another host has any of its devices.
func TestJudge(t *testing.T) {
	const (
		usual   = "?ubuntu-vg pve pve/data rpool tank" // "?" is doubtful, and a refused one is missing
		unknown = "?ubuntu-vg ?pve ?pve/data rpool ?tank"
	)
	for _, c := range []struct{ what, script, want string }{
		{"as it is", "", usual},
		{"a guest has the disk", "echo 'scsi1: /dev/nvme0n3,size=1G' >$here", "rpool"},
		{"a guest has one member of each", `printf 'scsi1: /dev/nvme0n3p2\n[PENDING]\nscsi2: /dev/nvme0n3p5' >$here`, "pve pve/data rpool"},
		{"that name on another node", "echo 'scsi1: /dev/nvme0n3' >$there", usual},
		{"a description, and the system disk", `printf '#/dev/nvme0n3\ndev0: /dev/nvme0n2' >$here`, usual},
		{"a guest has the controller", "echo 'hostpci0: 03:00,pcie=1' >$here", "rpool"},
		{"a mapping has it", `echo 'hostpci0: mapping=hba' >$there; printf 'hba\n\tmap node=n1,path=0000:03:00.0\n\tmap node=n2,path=0000:02:00.0' >pve/mapping/pci.cfg`, "rpool"},
		{"shared LVM", `printf '\tshared 1' >>pve/storage.cfg`, "?ubuntu-vg rpool tank"},
		{"a storage of another node", `printf '\tnodes n2' >>pve/storage.cfg`, "?ubuntu-vg ?pve ?pve/data rpool tank"},
		{"multihost", `sed -i 's/^off$/on/' host.txt`, "?ubuntu-vg pve pve/data"},
		{"NVMe over TCP", "echo tcp >sys/class/block/nvme0n3/device/transport", "rpool"},
		{"a zvol", "sed -i s/nvme0n3/zd0/ host.txt", "rpool"},
		{"multipath", `sed -i 's/"part"/"mpath"/; s,/dev/nvme0n[23]p,/dev/mapper/&,' host.txt`, ""},
		{"iSCSI", "scsi iscsi iscsi_tcp", "rpool"},
		{"SATA", "scsi sata ahci", usual},
		{"a RAID controller", "scsi '' megaraid_sas", usual},
		{"an unknown driver", "scsi '' ib_srp", unknown},
		{"a storage array on SAS", "scsi sas mpt3sas; echo alua >sys/host7/disk/dh_state", unknown},
		{"LVM fails", "sed -i '/^. pvs/s/pvs/x/' host.txt", "rpool tank"},
	} {
		s, err := recordedHost(t, c.script).survey(t.Context())
		if err != nil || s.zfsErr != nil || (s.lvmErr != nil) != (c.what == "LVM fails") {
			t.Fatalf("%s: %v, %+v", c.what, err, s)
		}
		var got []string
		for _, each := range s.shared {
			if source := s.judge(each); source.Doubt != "" {
				got = append(got, "?"+source.Name)
			} else if source.Unusable == "" {
				got = append(got, source.Name)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}
}
