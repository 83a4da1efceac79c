package guestformat

import (
	"regexp"
	"strings"
	"testing"

	"trinas/agent/pve"
)

func config(kind, text string) pve.GuestConfig {
	if text == "" {
		return pve.GuestConfig{}
	}
	return pve.GuestConfig{VMID: 100, Kind: kind, Text: []byte(text)}
}

const plainVM = `#a description
agent: 1
efidisk0: vms:100/vm-100-disk-1.raw,efitype=4m,size=528K
ide2: local:iso/debian 12.iso,media=cdrom
ide3: none,media=cdrom
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
parent: before
scsi0: vms:9/base-9-disk-0.raw/100/vm-100-disk-0.raw,iothread=1,size=32G
scsi1: local-lvm:base-9-disk-0/vm-100-disk-0,format=raw
unused0: tank:vm-100-disk-5
`

var cases = []struct{ kind, text, present, want string }{
	{"vm", plainVM, "", ""},
	{"ct", "rootfs: vms:100/vm-100-disk-0.raw\nmp0: tank:subvol-100-disk-1,mp=/srv\nfeatures: nesting=1\nunprivileged: 1\n", "", ""},
	{"vm", "hookscript: local:snippets/a\nargs: -x\nfuture: 1", "", "hookscript: local:snippets/a|args: -x|future: 1"},
	{"vm", "hookscript: local:snippets/a\nargs: -x", "args: -x\nhookscript: local:snippets/b", "hookscript: local:snippets/a"},
	{"vm", "args: -x", "[old]\nargs: -x", "args: -x"},
	{"vm", "[old]\nargs: -x\n[PENDING]\nargs: -x", "[old]\nargs: -x", "[PENDING]|args: -x"},
	{"vm", "scsi0: /dev/sda\nide2: cdrom,media=cdrom\nserial0: /dev/ttyS0", "", "scsi0: /dev/sda|ide2: cdrom,media=cdrom|serial0: /dev/ttyS0"},
	{"vm", "scsi0: local-lvm:vm-101-disk-0\nscsi1: local:100/../../x\nscsi2: local:100/..", "", "scsi0: local-lvm:vm-101-disk-0|scsi1: local:100/../../x|scsi2: local:100/.."},
	{"vm", "scsi0: vms:101/vm-100-disk-0.raw\nscsi1: vms:100/vm-101-disk-0.raw", "", "scsi0: vms:101/vm-100-disk-0.raw"}, // the directory is the owner
	{"vm", "scsi0: /dev/sda,file=vms:100/a.raw\nscsi1: vms:100/a.raw,import-from=/dev/sda", "", "scsi0: /dev/sda,file=vms:100/a.raw|scsi1: vms:100/a.raw,import-from=/dev/sda"},
	{"vm", "[old]\n" + plainVM + "snaptime: 1\nvmstate: vms:100/vm-100-state-old.raw\nrunningcpu: kvm64,+aes\n", "", ""},
	{"vm", "[old]\nargs: -x\nvmstate: /dev/sda\nrunningcpu: a -b\n[pending]\ncores: 1", "", "args: -x|vmstate: /dev/sda|runningcpu: a -b|[pending]|cores: 1"},
	{"vm", "#text\rargs: -x", "", "#text\rargs: -x"},
	{"ct", "unprivileged: 1\nmp0: /etc,mp=/host\nlxc.hook.pre-start = /x\nfeatures: mknod=1", "", "mp0: /etc,mp=/host|lxc.hook.pre-start: /x|features: mknod=1"},
	{"ct", "hostname: a", "", Privileged},
	{"ct", "hostname: a", "hostname: b", ""},
	{"ct", "hostname: a", "unprivileged: 1", Privileged},
	{"ct", " unprivileged: 1", "", "unprivileged: 1|" + Privileged},
	{"ct", "unprivileged: 1\nunprivileged: 0", "", Privileged},
	{"ct", "unprivileged: 1\n[old]", "unprivileged: 1\n[old]\nunprivileged: 1", Privileged},
}

func TestHostAccess(t *testing.T) {
	for _, c := range cases {
		if got := strings.Join(HostAccess(config(c.kind, c.text), config(c.kind, c.present)), "|"); got != c.want {
			t.Errorf("%q over %q: got %q, want %q", c.text, c.present, got, c.want)
		}
	}
}

// What needs no confirmation has none of the dangerous entries, as Proxmox's patterns find them.
func FuzzHostAccess(f *testing.F) {
	for _, c := range cases {
		f.Add(c.kind == "ct", c.text)
	}
	dangerous := regexp.MustCompile(`(?m)^(args:|hookscript:|lxc\.(hook|mount|include|apparmor|cgroup|idmap)|(scsi|sata|ide|virtio|mp)\d+:[ \t]*/|rootfs:[ \t]*/|dev\d+:|hostpci\d+:)`)
	f.Fuzz(func(t *testing.T, container bool, text string) {
		if c := config(map[bool]string{true: "ct", false: "vm"}[container], text); len(HostAccess(c, pve.GuestConfig{})) == 0 && dangerous.MatchString(text) {
			t.Errorf("%q is accepted", text)
		}
	})
}
