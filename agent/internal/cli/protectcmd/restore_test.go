package protectcmd

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
)

// Goal: an admin gets a destroyed guest back, schedules points, and restores one in place and as a
// copy. Method: real agents, and a directory in place of Proxmox's cluster file system.
func TestRestore(t *testing.T) {
	proxmox, run := t.TempDir(), clitest.RunAgent()
	file := func(name, text string) string {
		t.Helper()
		name = filepath.Join(proxmox, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o640)); err != nil {
			t.Fatal(err)
		}
		return name
	}
	const disk, conf = "images/100/vm-100-disk-0.raw", "name: shop\nnet0: bridge=vmbr0\nscsi0: vm:100/vm-100-disk-0.raw\n"
	file("storage.cfg", "trinas: vm\n")
	confFile, rules := file("nodes/n1/qemu-server/100.conf", conf), file("firewall/100.fw", "[RULES]\n")
	settings := file("trinas.toml", "[pve]\ndir = '"+proxmox+"'\n")
	a := agenttest.StartCluster(t, 1, func(ctx context.Context, c config.Config) error {
		c.PVE.Dir = proxmox
		return run(ctx, c)
	})[0]
	trinas := func(words string, args ...string) string {
		t.Helper()
		if args[0] == "restore" {
			args = append(args, "--config", settings)
		}
		out, err := clitest.Run(t, append([]string{"--socket", a.Config.Control.Socket}, args...)...)
		if err != nil {
			out = "error: " + err.Error()
		}
		if !strings.Contains(out, words) || err != nil && !strings.HasPrefix(words, "error") {
			t.Fatalf("trinas %s: %s\nwant %q", strings.Join(args, " "), out, words)
		}
		t.Logf("trinas %s\n%s", strings.Join(args, " "), out)
		return out
	}
	holds := func(name, want string) {
		t.Helper()
		if got, err := os.ReadFile(name); string(got) != want {
			t.Errorf("%s holds %q (%v), want %q", name, got, err, want)
		}
	}
	write := func(text string) {
		clitest.WriteFiles(t, a, map[string]clitest.SparseFile{disk: clitest.Dense([]byte(text))})
	}
	trinas("is created", "volume", "create", "vm")
	write("first")

	// qm destroy
	trinas("Snapshot", "image", "snapshot", "vm", "mine", disk)
	deleteSnapshotsAsPlugin(t, a, disk)
	if err := errors.Join(os.Remove(confFile), os.Remove(rules)); err != nil {
		t.Fatal(err)
	}
	trinas("Removed", "image", "rm", "vm", disk)
	trinas(disk, "trash", "list")
	trinas("4.0 KiB trash", "df")
	trinas("No snapshots", "image", "snapshots", "vm")
	trinas("create     "+disk, "restore", "100")
	holds(confFile, conf)
	holds(rules, "[RULES]\n")
	trinas("first", "image", "export", "vm", disk, "-")

	trinas("every 1h, keep hourly=24,daily=7", "protect", "vm", "--keep", "hourly=24,daily=7")
	agenttest.WaitFor(t, a.Client, "a point", func(control.Status) bool {
		p, err := a.Protection(t.Context(), "vm", "100", false)
		return err == nil && p.Volumes[0].Guests[0].PointCount > 0
	})
	trinas("off", "protect", "vm", "--off")
	write("wrong")
	trinas("shop", "points")
	trinas("scheduled", "points", "100")
	trinas("Guest 9100 is restored", "restore", "100", "--as", "9100")
	holds(filepath.Join(proxmox, "nodes/n1/qemu-server/9100.conf"), "name: copy-of-shop\nnet0: bridge=vmbr0,link_down=1\nscsi0: vm:9100/vm-9100-disk-0.raw\n")
	trinas("error: guest 100 exists, and would go back", "restore", "100", "--at", "0s")
	file("nodes/n1/qemu-server/100.conf", conf+"lock: backup\n")
	trinas("error: restore guest 100: guest 100 is locked", "restore", "100", "--yes")
	file("nodes/n1/qemu-server/100.conf", conf+"cores: 8\n")
	trinas("wrong", "image", "export", "vm", disk, "-")
	trinas("To undo this", "restore", "100", "--at", time.Now().Format("2006-01-02 15:04"), "--yes")
	trinas("first", "image", "export", "vm", disk, "-")
	holds(confFile, conf)

	trinas("error: restore images/100/vm-100-disk-0.raw in volume vm: there is a file", "trash", "restore", "vm:100/vm-100-disk-0.raw")
	trinas("is restored", "trash", "restore", "vm", disk, "images/100/again.raw")
	trinas("error: cannot read --at", "restore", "100", "--at", "last night")
	trinas("error: all points of guest 100 would be deleted", "points", "delete", "100", "--all")
	trinas("restore points", "points", "rm", "100", "--all", "--yes")
	trinas("1 disk and 0 restore points", "trash", "empty", "vm", "--yes")
	trinas("has no trash", "volume", "set", "vm", "--trash", "off")
	trinas("error: ", "volume", "set", "vm", "--trash", "3s")
}

// deleteSnapshotsAsPlugin sends the request with which the storage plugin prepares a disk's removal.
func deleteSnapshotsAsPlugin(t *testing.T, a agenttest.Agent, path string) {
	t.Helper()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", a.Config.Control.Socket)
	}}
	defer transport.CloseIdleConnections()
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodDelete, "http://agent/v1/volumes/vm/snapshots?path="+path, nil)
	res, err := transport.RoundTrip(req)
	if err != nil || res.Body.Close() != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("delete the snapshots: %+v, %v", res, err)
	}
}
