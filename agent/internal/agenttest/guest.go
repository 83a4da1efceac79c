package agenttest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/nfsgw/nfs3"
)

// Mount is an NFS connection to a volume through one agent.
type Mount struct {
	*nfs3.Client
	dirs map[string][]byte // handles, by path
}

// Mount connects to a volume until the test ends.
func (a Agent) Mount(t *testing.T, volume string) *Mount {
	t.Helper()
	WaitFor(t, a.Client, "volume "+volume, func(control.Status) bool {
		service, err := a.Service(t.Context(), volume)
		return err == nil && service.Serving
	})
	client, err := nfs3.Dial(t.Context(), a.Config.NFS.Listen[0], "test", false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	root, err := client.Mnt(t.Context(), "/"+volume)
	if err != nil {
		t.Fatal(err)
	}
	return &Mount{client, map[string][]byte{"": root}}
}

// CreateFile creates a sparse file and its missing directories, and returns its handle.
func (m *Mount) CreateFile(t *testing.T, path string, sizeBytes uint64) []byte {
	t.Helper()
	ctx, names := t.Context(), strings.Split(path, "/")
	dir, at := m.dirs[""], ""
	for _, name := range names[:len(names)-1] {
		if at += "/" + name; m.dirs[at] == nil {
			handle, _, err := m.Lookup(ctx, dir, name)
			if err != nil {
				handle, err = m.MkDir(ctx, dir, name, 0o755)
			}
			if err != nil {
				t.Fatal(err)
			}
			m.dirs[at] = handle
		}
		dir = m.dirs[at]
	}
	file, err := m.Create(ctx, dir, names[len(names)-1], 0o644)
	if err == nil && sizeBytes > 0 {
		_, _, err = m.Write(ctx, file, sizeBytes-1, []byte{1}, nfs3.FileSync)
	}
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// Repeat calls request in the background until the test ends, with a pause between the calls. It
// ignores errors, like a guest that retries.
func Repeat(t *testing.T, pause time.Duration, request func(ctx context.Context)) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; time.Sleep(pause) {
			request(ctx)
		}
	})
}

// ImagePath is the path of a guest's disk in Proxmox's layout.
func ImagePath(vmid, disk int) string {
	return fmt.Sprintf("images/%d/vm-%[1]d-disk-%d.raw", vmid, disk)
}

// ProxmoxGuests returns a directory like /etc/pve that has the configurations of guests with the
// given names, by VMID.
func ProxmoxGuests(t *testing.T, names map[int]string) string {
	t.Helper()
	dir := t.TempDir()
	guests := filepath.Join(dir, "nodes/n1/qemu-server")
	if err := os.MkdirAll(guests, 0o755); err != nil {
		t.Fatal(err)
	}
	for vmid, name := range names {
		if err := os.WriteFile(filepath.Join(guests, fmt.Sprint(vmid, ".conf")), []byte("name: "+name+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
