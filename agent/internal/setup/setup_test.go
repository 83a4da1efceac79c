package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/internal/filesystem"
	"trinas/replica"
)

// testHost returns a host whose directories are in top. Its mount table has a disk at top/disk, an
// NFS mount at top/nas, the default directory as systemd mounts it, and the lines of more.
func testHost(t *testing.T, more ...string) (h Host, top string) {
	t.Helper()
	top = t.TempDir()
	for _, dir := range []string{"proc/self", "default", "disk/lost+found", "disk/full/log/apt", "unmounted"} {
		if err := os.MkdirAll(filepath.Join(top, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	table := append([]string{"/dev/sda1 / ext4 rw 0 0", "/dev/sda1 TOP/default ext4 rw 0 0", "/dev/sdb TOP/disk xfs rw 0 0",
		"nas:/ TOP/nas nfs rw 0 0", "tmpfs TOP/memory tmpfs rw 0 0"}, more...)
	h = Host{Config: config.Default(), ConfigFile: top + "/trinas.toml", DefaultDir: top + "/default", Machine: filesystem.Machine{Root: top}}
	h.Config.DataDir, h.Config.Peer.Listen = h.DefaultDir, "127.0.0.1:7370"
	for file, text := range map[string]string{top + "/proc/self/mounts": strings.Join(table, "\n"), h.ConfigFile: `data_dir = "TOP/default"`} {
		if err := os.WriteFile(file, []byte(strings.ReplaceAll(text, "TOP", top)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return h, top
}

// outcome is a plan's directory, address and warnings, or its error.
func outcome(t *testing.T, h Host, r Request) string {
	p, err := h.Plan(t.Context(), r)
	if err != nil {
		return "refused: " + err.Error()
	}
	s := h.Describe(p, nil)
	return "uses " + s.DataDir + " on " + s.Device + ", " + s.Address + " in [" + p.Subnet + "]; " + strings.Join(s.Warnings, "; ") + "."
}

// Goal: a data directory is taken, refused or warned about as the manual says. Above all, an
// inherited one never falls onto the root file system.
func TestPlan_DataDir(t *testing.T) {
	const ownDefault = "/dev/sdc TOP/default ext4 rw 0 0"
	for _, tt := range []struct {
		what, flag, inherited string
		memberOnRoot, witness bool
		mount                 string
		adjust                func(*Host)
		want                  string
	}{
		{what: "default", want: "default is on the root file system"},
		{what: "a witness on the root", witness: true, want: "in []; ."},
		{what: "new directory", flag: "TOP/disk/new", want: "uses TOP/disk/new on /dev/sdb, 127.0.0.1:7370 in []; ."},
		{what: "on the root", flag: "TOP/unmounted", want: "unmounted is on the root file system, so"},
		{what: "in memory", flag: "TOP/memory", want: "a reboot loses"},
		{what: "no parent", flag: "TOP/none/new", want: "refused: --data-dir TOP/none/new: TOP/none does not exist"},
		{what: "not empty", flag: "TOP/disk/full", want: "not empty"},
		{what: "a file", flag: "TOP/trinas.toml", want: "not a directory"},
		{what: "NFS", flag: "TOP/nas/new", want: "it is on nfs"},
		{what: "relative", flag: "disk", want: "absolute"},
		{what: "line break", flag: "TOP/disk/a\nb", want: "control characters"},
		{what: "the unit's private /var/tmp", flag: "/var/tmp/new", adjust: func(h *Host) { h.ConfigFile = config.Path }, want: "cannot keep data in /var/tmp"},
		{what: "against the agent's flag", flag: "TOP/disk/new", adjust: func(h *Host) { h.ConfigFile = "" }, want: "contradicts the agent"},
		{what: "against the file", flag: "TOP/disk/new", adjust: func(h *Host) { h.DefaultDir = "/other" }, want: "is overridden by TOP/trinas.auto.toml"},
		{what: "inherited", inherited: "TOP/disk/new", want: "uses TOP/disk/new on"},
		{what: "inherited, missing", inherited: "TOP/none/new", want: "refused: the cluster's data directory is TOP/none/new: here it would be on the root"},
		{what: "inherited, not mounted", inherited: "TOP/unmounted", want: "refused"},
		{what: "inherited from a member's root", inherited: "TOP/unmounted", memberOnRoot: true, want: "unmounted is on the root file system, so"},
		{what: "inherited, disk at the default", inherited: "TOP/unmounted", mount: ownDefault, want: "uses TOP/default on /dev/sdc"},
		{what: "inherited, witness", inherited: "TOP/none", witness: true, want: "uses TOP/default"},
		{what: "inherited, configured", inherited: "TOP/disk/new", adjust: func(h *Host) { h.DefaultDir = "/other" }, want: "uses TOP/default"},
		{what: "inherited, flag", inherited: "TOP/none", flag: "TOP/disk/new", want: "uses TOP/disk/new"},
	} {
		h, top := testHost(t, tt.mount)
		if tt.adjust != nil {
			tt.adjust(&h)
		}
		fill := strings.NewReplacer("TOP", top).Replace
		got := outcome(t, h, Request{DataDir: fill(tt.flag), Witness: tt.witness,
			Inherited: replica.JoinSettings{DataDir: fill(tt.inherited), OwnDisk: !tt.memberOnRoot}})
		if !strings.Contains(got, fill(tt.want)) {
			t.Errorf("%s: %s\nwant %q", tt.what, got, tt.want)
		}
	}
}

// Goal: a network is taken or refused as the manual says. Method: the loopback network, and one that
// is reserved for documentation. test/lab has hosts with two real networks.
func TestPlan_Network(t *testing.T) {
	const here, absent = "127.0.0.0/8", "203.0.113.0/24"
	for _, tt := range []struct {
		flag, inherited string
		peer            config.Peer
		witness         bool
		want            string
	}{
		{flag: "127.0.0.9/8", want: "127.0.0.1:7370 in [127.0.0.0/8]"},
		{flag: absent, want: "refused: --network 203.0.113.0/24: this host has no address in it"},
		{flag: "127.0.0.1", want: "is not a network"},
		{flag: "0.0.0.0/0", want: "cannot carry traffic"},
		{flag: here, peer: config.Peer{Advertise: "203.0.113.1:7370"}, want: "contradicts peer.advertise"},
		{flag: here, peer: config.Peer{Network: absent}, want: "contradicts peer.network"},
		{flag: here, inherited: absent, want: "127.0.0.1:7370 in [127.0.0.0/8]"},
		{inherited: here, want: "127.0.0.1:7370 in [127.0.0.0/8]"},
		{inherited: absent, want: "refused: this host has no address in the cluster's storage network 203.0.113.0/24"},
		{inherited: absent, peer: config.Peer{Network: here}, want: "127.0.0.1:7370 in []"},
		{inherited: absent, peer: config.Peer{Advertise: "127.0.0.1:1"}, want: "is outside the cluster's storage network"},
		{inherited: absent, peer: config.Peer{Advertise: "127.0.0.1:1"}, witness: true, want: "127.0.0.1:1 in []; ."},
	} {
		h, _ := testHost(t)
		h.Config.Peer = tt.peer
		h.Config.Peer.Listen = "0.0.0.0:7370"
		got := outcome(t, h, Request{Network: tt.flag, Witness: tt.witness,
			Inherited: replica.JoinSettings{Subnet: tt.inherited}})
		if !strings.Contains(got, tt.want) {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}

// Goal: a member passes on its chosen directory, and its network for as long as it is in it.
func TestSettings(t *testing.T) {
	h, top := testHost(t)
	if s, err := h.Settings("198.51.100.1:7370", "192.0.2.0/24"); err != nil || s != (replica.JoinSettings{}) {
		t.Errorf("nothing chosen: %+v, %v", s, err)
	}
	lock, _, err := h.Adopt(top + "/disk/new")
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Release()
	want := replica.JoinSettings{Subnet: "192.0.2.0/24", DataDir: top + "/disk/new", OwnDisk: true}
	if s, err := h.Settings("192.0.2.1:7370", "192.0.2.0/24"); err != nil || s != want {
		t.Errorf("%+v, %v", s, err)
	}
}
