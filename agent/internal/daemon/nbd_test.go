package daemon

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/replica/volume"
)

// Goal: an agent replaces the socket that a killed one has left, tells where images are, and takes the socket away when it stops. One that cannot have it, or is to
// have none, serves all else, and says why there are no disks.
func TestDaemon_Disks(t *testing.T) {
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "left"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	stale.Close()
	taken, err := net.Listen("unix", filepath.Join(t.TempDir(), "taken"))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for socket, want := range map[string]string{stale.Addr().String(): "", taken.Addr().String(): "nbd-missing", "": "nbd.socket is empty"} {
		c := agenttest.Config(t)
		c.NBD.Socket = socket
		client, stop := startAgent(t, c)
		agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
		if _, err := client.Init(t.Context(), "home", ""); err != nil {
			t.Fatal(err)
		}
		agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
		if _, err := client.CreateVolume(t.Context(), "vm", 1); err != nil {
			t.Fatal(err)
		}
		disk, err := client.Disk(t.Context(), "vm", "/images//100/x.raw")
		if next, _ := client.Disk(t.Context(), "vm", "images/100/x.raw"); err == nil && next.DeviceExport == disk.DeviceExport {
			t.Errorf("two block devices get the export %q", disk.DeviceExport)
		}
		disk.DeviceExport = ""
		switch {
		case want == "" && (err != nil || disk != control.Disk{Socket: socket, Export: "vm/images/100/x.raw", WriteBackExport: "writeback:vm/images/100/x.raw"}):
			t.Errorf("disk: %+v, %v", disk, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("socket %q: %+v, %v", socket, disk, err)
		}
		if want == "" {
			if info, err := os.Stat(socket); err != nil || info.Mode() != fs.ModeSocket|0o600 {
				t.Errorf("socket: %v, %v", info, err)
			}
			if _, err := client.Disk(t.Context(), "none", "x.raw"); err == nil || !strings.Contains(err.Error(), "no such volume") {
				t.Errorf("no volume: %v", err)
			}
			if _, err := client.Reopen(t.Context(), "vm", "x.raw"); err == nil || !strings.Contains(err.Error(), "no such file") {
				t.Errorf("reopen nothing: %v", err)
			}
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
	}
	if _, err := os.Stat(stale.Addr().String()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket is left behind: %v", err)
	}
}

// Goal: a socket that systemd has handed over is the one of nbd.socket; where that is another path both are served, since guests may have either.
func TestDaemon_DiskSocketOfSystemd(t *testing.T) {
	dir := t.TempDir()
	for path, want := range map[string]int{"a": 1, "b": 2} {
		handed, err := net.Listen("unix", filepath.Join(dir, "a"))
		if err != nil {
			t.Fatal(err)
		}
		c := agenttest.Config(t)
		c.NBD.Socket = filepath.Join(dir, path)
		d := newDaemon(testOptions(c))
		d.nbd = []net.Listener{handed}
		d.listenNBD()
		if len(d.nbd) != want || d.diskPath != c.NBD.Socket {
			t.Errorf("%s: %d sockets, %s", path, len(d.nbd), d.diskPath)
		}
		if err := d.closeListeners(); err != nil {
			t.Error(err)
		}
	}
}

// Goal: the map of a file has all that is no hole, also where that takes several answers.
func TestDaemon_Map(t *testing.T) {
	client := agenttest.StartCluster(t, 1, runAgent())[0]
	status, err := client.Status(t.Context())
	if err == nil {
		_, err = client.CreateVolume(t.Context(), "vm", 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	const pair, pairs = 8192, 1100 // a block, and a hole
	var want []volume.Run
	for at := uint64(0); at < pairs*pair; at += pair {
		want = append(want, volume.Run{Offset: at, End: at + pair/2})
	}
	agenttest.WriteFile(t, status.Agent.NFS, strings.Repeat(strings.Repeat("x", pair/2)+strings.Repeat("\x00", pair/2), pairs))
	if got, err := client.Map(t.Context(), "vm", agenttest.WrittenFile); err != nil || !slices.Equal(got, want) {
		t.Errorf("%d runs, %v; want %d", len(got), err, len(want))
	}
	if _, err := client.Map(t.Context(), "vm", "none"); err == nil || !strings.Contains(err.Error(), "no such image") {
		t.Errorf("no file: %v", err)
	}
}
