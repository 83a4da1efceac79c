package points

import (
	"slices"
	"strings"
	"testing"

	"trinas/agent/internal/guestformat"
	"trinas/agent/pve"
)

// Goal: a copy keeps what a restore would start as far as that is safe, and all that it loses is named.
func TestIsolate(t *testing.T) {
	const ct, cloudInit = "unprivileged: 1\n", "ide0: vms:9/vm-9-cloudinit.qcow2,media=cdrom\n"
	for name, c := range map[string]struct {
		kind, saved, original, want string
		leftOut                     []string
		needed                      string
	}{
		"the original's features": {kind: "ct", saved: "features: nesting=1,fuse=1\n" + ct, original: "features: nesting=1,fuse=1\n", want: "features: nesting=1,fuse=1\n" + ct},
		"other features": {kind: "ct", saved: "features: nesting=1,fuse=1\n" + ct, original: "features: nesting=1\n", want: "features: nesting=1\n" + ct,
			leftOut: []string{"features: fuse=1"}, needed: "features"},
		"LXC's own keys": {kind: "ct", saved: ct + "lxc.cap.drop:\n", want: ct, leftOut: []string{"lxc.cap.drop:"}, needed: "lxc.cap.drop"},
		"an installer": {kind: "vm", saved: "boot: order=scsi0;ide2\n" + cloudInit + "ide2: local:iso/a.iso,media=cdrom\n",
			want: "boot: order=scsi0;ide2\n" + cloudInit + "ide2: none,media=cdrom\n", leftOut: []string{"ide2: local:iso/a.iso,media=cdrom"}},
		"a live CD": {kind: "vm", saved: "boot: order=ide2\nide2: cdrom,media=cdrom\n", want: "boot: order=ide2\nide2: none,media=cdrom\n",
			leftOut: []string{"ide2: cdrom,media=cdrom"}, needed: "ide2"},
		"the host's resources": {kind: "vm", saved: "affinity: 0-3\ncores: 2\nhostpci0: 01:00\nhugepages: 2\n", original: "hostpci0: 01:00\n", want: "cores: 2\n",
			leftOut: []string{"affinity: 0-3", "hostpci0: 01:00", "hugepages: 2"}},
	} {
		agent := isolating{original: pve.GuestConfig{Kind: c.kind, Text: []byte(c.original)}}
		copied, leftOut := pve.GuestConfig{VMID: 9, Kind: c.kind, Text: []byte(c.saved)}, []string(nil)
		copied.Text, leftOut = isolate(copied, agent.confirmed())
		got, marked := strings.CutPrefix(string(copied.Text), guestformat.TestDescription)
		if needed := neededEntry(copied, leftOut); !marked || got != c.want || !slices.Equal(leftOut, c.leftOut) || needed != c.needed {
			t.Errorf("%s: the copy lacks %q, may need %q, and has\n%s", name, leftOut, needed, copied.Text)
		}
	}
}
