package lab

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// storedSpread has the clusters office and far, with points and copies of a guest in two volumes. It is never
// recorded again. It was made by:
//
//	RECORD=1 BINARY=FILE go test ./test/lab -run TestStoredSpread
const storedSpread = stores + "/sites/fee68db8-spread.tar.gz"

const spreadConfig = "memory: 16\nname: files\nscsi0: vms:100/vm-100-disk-0.raw\nscsi1: bulk:100/vm-100-disk-0.raw\n"

// spreadVolumes have the disks of the guest, each with the content of its index plus one.
var spreadVolumes = []string{ProxmoxStorage, "bulk"}

func newSpreadSites(t *testing.T, binary string) *play {
	const config = "[verify]\ninterval = \"0s\"\n[log]\nlimit = \"256MiB\"\nsegment = \"16MiB\"\n"
	u := newPlay(t, 2*time.Minute, Options{Binary: binary, Nodes: 4, Proxmox: true, Config: config})
	for _, n := range u.lab.Nodes {
		u.must(n.SetStorages(spreadVolumes...))
	}
	return u
}

// formSpread forms the sites, and gives the office guest 100. Each volume has its own primary.
func (u *play) formSpread() (office []*Node, far *Node) {
	office, far, err := u.lab.FormSites(u.ctx, ProxmoxStorage)
	u.must(err)
	u.says(office[0], 0, "", "volume", "create", "bulk")
	u.must(office[1].AwaitUpToDate(u.ctx, "bulk", office[1].Name))
	u.must((&Lab{Nodes: office}).SetPrimary(u.ctx, "bulk", office[1]))
	for i, name := range spreadVolumes {
		u.says(far, 0, "", "volume", "create", name)
		u.says(office[0], 0, "", "volume", "set", name, "--trash", "366d")
		file := filepath.Join(u.t.TempDir(), "disk.raw")
		u.must(os.WriteFile(file, u.content(i+1), 0o600))
		u.says(office[0], 0, "Imported", "image", "import", name, diskOfGuest("100"), file)
	}
	u.configureSpread(office)
	return office, far
}

// configureSpread writes the guest's configuration on each node, because the lab's nodes share no files.
func (u *play) configureSpread(nodes []*Node) {
	for _, n := range nodes {
		u.must(os.WriteFile(n.GuestFile("100"), []byte(spreadConfig), 0o600))
	}
}

// hasSpread exports both disks of a guest, with further flags.
func (u *play) hasSpread(n *Node, guest string, flags ...string) {
	u.t.Helper()
	for i, name := range spreadVolumes {
		file := filepath.Join(u.t.TempDir(), "disk.raw")
		u.says(n, 0, "", append([]string{"image", "export", name, diskOfGuest(guest), file}, flags...)...)
		if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, u.content(i+1)) {
			u.t.Errorf("the disk of guest %s in %s on %s begins with %.16q (%v)", guest, name, n.Name, got, err)
		}
	}
}

// Goal: the stored points and copies of a guest in two volumes can be exported, restored and tested.
func TestStoredSpread(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	u := newSpreadSites(t, os.Getenv("BINARY"))
	office, far := u.lab.Nodes[0], u.lab.Nodes[3]
	if os.Getenv("RECORD") != "" {
		u.recordSpread()
		return
	}
	if out, err := exec.Command("tar", "-xzf", storedSpread, "-C", u.lab.Dir).CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v: %s", err, out)
	}
	u.configureSpread(u.lab.Nodes[:3])
	for _, n := range u.lab.Nodes {
		u.must(n.Launch(u.ctx))
	}
	for _, n := range u.lab.Nodes {
		u.must(n.AwaitStart(u.ctx))
		for _, name := range spreadVolumes {
			u.must(n.AwaitUpToDate(u.ctx, name, n.Name))
		}
	}
	oldest := u.oldestPoint(office, "100")
	u.says(office, 0, "manual", "points", "100")
	u.hasSpread(office, "100", "--at", oldest)
	u.says(office, 0, "disk-0.raw in bulk", "restore", "100", "--at", oldest, "--as", "9100", office.ConfigFlag())
	u.hasSpread(office, "9100")
	u.hasSpread(far, "100", "--mirror", "office")
	u.says(far, 0, "", "restore", "office/100", "--as", "9100", far.ConfigFlag())
	u.hasSpread(far, "9100")

	// The stand-in records the configuration of the copy that a test starts.
	script := "#!/bin/sh\nfile='" + filepath.Dir(office.GuestFile("")) + "'/$2.conf\ncase $1 in\nstart) cp $file $0.started; exit 1 ;;\ndestroy) rm $file ;;\nesac\n"
	u.must(os.WriteFile(bin+"/qm", []byte(script), 0o700))
	_, _ = office.CLI(u.ctx, "points", "test", "100", office.ConfigFlag(), "--run-dir", t.TempDir()) // the start fails
	if started, err := os.ReadFile(bin + "/qm.started"); !strings.Contains(string(started), "scsi1: bulk:999990001/") {
		t.Errorf("the test has started %q (%v)", started, err)
	}
}

func (u *play) recordSpread() {
	nodes, far := u.formSpread()
	u.says(nodes[0], 0, "", "protect", ProxmoxStorage, "--keep", "last=20", "--every", "24h")
	u.oldestPoint(nodes[0], "100")
	u.says(nodes[0], 0, "It expires", "points", "create", "100")
	u.must(far.Mirror(u.ctx, nodes[0], []string{ProxmoxStorage}, "--every", "10s"))
	u.must(far.AwaitCopies(u.ctx, 1, time.Now()))
	time.Sleep(2 * time.Second) // all nodes learn what is committed
	stopAll(u.ctx, u.lab, syscall.SIGKILL)
	u.pack(storedSpread)
}

// Goal: during an upgrade from 0.5.0, an older agent offers no part of a guest as the whole. Afterwards the trash
// that it has left in two volumes is restored whole.
func TestSpread_Upgrade(t *testing.T) {
	t.Parallel()
	u := newSpreadSites(t, programAt(t, release050))
	nodes, far := u.formSpread()
	upgraded, older := nodes[2], nodes[1]
	u.restartAs(upgraded, currentProgram(t))
	u.must(upgraded.AwaitUpToDate(u.ctx, "bulk", upgraded.Name))
	u.says(upgraded, 0, "2 disks in", "points", "create", "100") // the older primaries hold nothing, and the guest is idle
	u.hasSpread(upgraded, "100", "--at", "0s")
	u.says(older, 1, "no restore point", "restore", "100", "--as", "9100", older.ConfigFlag())

	host, _, _ := strings.Cut(upgraded.Addr, ":")
	u.must(far.Mirror(u.ctx, upgraded, []string{ProxmoxStorage, "--address", host}, "--every", "10s"))
	u.must(far.Await(u.ctx, "the refusal", func(ctx context.Context) (bool, error) {
		m, err := far.MirrorStatus(ctx)
		return len(m.Guests) == 1 && m.Guests[0].Copies == 0 && strings.Contains(m.Guests[0].Error, "upgrade trinas at the mirror's site"), err
	}))

	for _, name := range spreadVolumes {
		u.announceRemoval(older, name, diskOfGuest("100"))
	}
	for _, n := range nodes {
		u.must(os.Remove(n.GuestFile("100")))
	}
	for _, name := range spreadVolumes {
		u.says(older, 0, "", "image", "rm", name, diskOfGuest("100"), "--yes")
	}
	u.says(upgraded, 0, "(trash=", "restore", "100", upgraded.ConfigFlag())
	u.hasSpread(upgraded, "100")
}

// announceRemoval sends the request that the storage plugin sends before it removes a disk.
func (u *play) announceRemoval(n *Node, volume, file string) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", n.Socket())
	}}}
	req, err := http.NewRequestWithContext(u.ctx, http.MethodDelete, "http://agent/v1/volumes/"+volume+"/snapshots?path="+file, nil)
	u.must(err)
	reply, err := client.Do(req)
	u.must(err)
	if reply.Body.Close(); reply.StatusCode >= http.StatusBadRequest {
		u.t.Fatalf("the agent answers %s", reply.Status)
	}
}
