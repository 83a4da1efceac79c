package protect

import (
	"regexp"
	"slices"
	"testing"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// Goal: a copy has none of the identities that the host registers, and a guest that is restored in
// place keeps them all.
func TestRestoredConfig_CopySharesNoIdentity(t *testing.T) {
	const mac, uuid = `02(:[0-9A-F]{2}){5}`, `[0-9a-f-]{36}`
	for _, c := range []struct {
		kind, saved, copied string
		notes               int
	}{
		{"vm", "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nnet1: link_down=0,model=e1000,macaddr=bc:24:11:00:00:02\n",
			"net0: virtio=" + mac + ",bridge=vmbr0,link_down=1\nnet1: model=e1000,macaddr=" + mac + ",link_down=1\n", 0},
		{"vm", "ivshmem: name=ring,size=4\nsmbios1: base64=1,uuid=11111111-2222-3333-4444-555555555555,serial=YQ==\n",
			"ivshmem: size=4\nsmbios1: base64=1,uuid=" + uuid + ",serial=YQ==\n", 0},
		{"ct", "net0: name=eth0,hwaddr=BC:24:11:00:00:03,ip=dhcp\nlxc.net.1.hwaddr: BC:24:11:00:00:04\nlxc.net.1.link = vmbr1\nlxc.log.file: /var/log/a\n",
			"net0: name=eth0,hwaddr=" + mac + ",ip=dhcp,link_down=1\n", 3},
	} {
		saved := pve.GuestConfig{Kind: c.kind, Text: []byte(c.saved)}
		r := plan{saved: savedGuest{Guest: Guest{Config: &saved}}, target: "100"}
		restored := func() (*pve.GuestConfig, []string) {
			r.out = control.Restored{}
			r.restoreConfig()
			return r.out.Config, r.out.Notes
		}
		if inPlace, _ := restored(); string(inPlace.Text) != c.saved {
			t.Errorf("in place, the guest becomes\n%s", inPlace.Text)
		}
		r.isCopy = true
		first, notes := restored()
		second, _ := restored()
		if !regexp.MustCompile("^"+c.copied+"$").Match(first.Text) || len(notes) != c.notes {
			t.Errorf("the copy has the notes %q and\n%s", notes, first.Text)
		}
		id := IdentityOf(first, nil)
		if id.Matches(IdentityOf(&saved, nil)) || id.Matches(IdentityOf(second, nil)) || len(slices.Compact(slices.Clone(id.MACs))) != len(id.MACs) {
			t.Errorf("the copy's identity %+v is not its own", id)
		}
	}
}
