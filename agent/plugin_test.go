package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/willscott/go-nfs"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/daemon"
	"trinas/nfsgw/nfs3"
	"trinas/test/need"
)

// Goal: the Proxmox storage plugin and this agent understand each other. Method: plugin/t/live.t asks an
// agent whose volume has two images.
func TestPlugin(t *testing.T) {
	needPerl(t)
	if err := exec.Command("qemu-img", "--version").Run(); err != nil {
		need.Missing(t, err)
	}
	c := agenttest.Config(t)
	client, stop := agenttest.Start(t, c, runAgent)
	defer func() {
		if err := stop(); err != nil {
			t.Error(err)
		}
	}()
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
	if _, err := client.CreateVolume(t.Context(), "vm", 1); err != nil {
		t.Fatal(err)
	}
	qcow2 := filepath.Join(t.TempDir(), "x.qcow2")
	if out, err := exec.Command("qemu-img", "create", "-q", "-f", "qcow2", qcow2, "5G").CombinedOutput(); err != nil {
		t.Fatalf("qemu-img: %v: %s", err, out)
	}
	head, err := os.ReadFile(qcow2)
	if err != nil {
		t.Fatal(err)
	}
	putImages(t, c.NFS.Listen[0], map[string][]byte{"vm-100-disk-0.raw": make([]byte, 1<<20), "vm-100-disk-1.qcow2": head})

	prove(t, "live.t", c.Control.Socket)
}

// Goal: snapshots, clones and rollbacks of raw disks, as Proxmox's buttons ask for them, have the right bytes on a real volume. Method:
// plugin/t/snapshot.t asks one of three agents, and reads and writes files through its NFS.
func TestPlugin_Snapshots(t *testing.T) {
	needPerl(t)
	agents := agenttest.StartCluster(t, 3, runAgent)
	if _, err := agents[0].CreateVolume(t.Context(), "vm", 3); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TRINAS_FILES", serveFiles(t, agents[0].Config.NFS.Listen[0]))
	putImages(t, agents[0].Config.NFS.Listen[0], map[string][]byte{"vm-100-disk-1.qcow2": nil})
	prove(t, "snapshot.t", agents[0].Config.Control.Socket)
}

// serveFiles lets a test that has no mount read and write files of the volume vm, through the NFS server at addr. It takes "read PATH\n", which
// it answers with the data or "none", "write PATH\nDATA" and "remove PATH\n", one request a connection.
func serveFiles(t *testing.T, addr string) (socket string) {
	t.Helper()
	client, err := nfs3.Dial(t.Context(), addr, "test", false)
	if err != nil {
		t.Fatal(err)
	}
	socket = filepath.Join(t.TempDir(), "files")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() { l.Close(); serving.Wait(); client.Close() })
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			req, err := io.ReadAll(c)
			if err == nil {
				var out []byte
				out, err = serveFile(t.Context(), client, string(req))
				c.Write(out)
			}
			c.Close()
			if err != nil {
				t.Errorf("%.40q: %v", req, err)
			}
		}
	})
	return socket
}

func serveFile(ctx context.Context, client *nfs3.Client, req string) (out []byte, err error) {
	head, data, _ := strings.Cut(req, "\n")
	do, path, _ := strings.Cut(head, " ")
	folder, name := filepath.Split(path)
	at, err := client.Mnt(ctx, "/vm")
	for part := range strings.FieldsFuncSeq(folder, func(r rune) bool { return r == '/' }) {
		if err != nil {
			return nil, err
		}
		next, _, missing := client.Lookup(ctx, at, part)
		if missing != nil && do == "write" {
			next, missing = client.MkDir(ctx, at, part, 0o755)
		}
		at, err = next, missing
	}
	if err != nil {
		return nil, err
	}
	file, _, missing := client.Lookup(ctx, at, name)
	switch {
	case do == "write":
		if file, err = client.Create(ctx, at, name, 0o640); err == nil {
			_, _, err = client.Write(ctx, file, 0, []byte(data), nfs3.FileSync)
		}
	case do == "remove":
		err = client.Remove(ctx, at, name)
	case missing != nil:
		out = []byte("none")
	default:
		out, _, err = client.Read(ctx, file, 0, 1<<20)
	}
	return out, err
}

// Goal: without a majority no method of the plugin looks at a file of the volume, where it would hang, and each says
// why. Method: plugin/t/broken.t asks the one agent of three that is left.
func TestPlugin_NoMajority(t *testing.T) {
	needPerl(t)
	agents := agenttest.StartCluster(t, 3, runAgent)
	if _, err := agents[0].CreateVolume(t.Context(), "vm", 3); err != nil {
		t.Fatal(err)
	}
	for _, a := range agents[1:] {
		if err := a.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	prove(t, "broken.t", agents[0].Config.Control.Socket)
}

// prove runs a test of the plugin's with the agent at socket, which is n1 and has a volume vm.
func prove(t *testing.T, test, socket string) {
	t.Helper()
	cmd := exec.Command("prove", "-v", "../plugin/t/"+test)
	cmd.Env = append(os.Environ(), "TRINAS_SOCKET="+socket, "TRINAS_VOLUME=vm", "TRINAS_NODE=n1", "PVE_PERL=")
	if out, err := cmd.CombinedOutput(); err != nil || bytes.Contains(out, []byte("skipped")) {
		t.Errorf("%v\n%s", err, out)
	} else {
		t.Logf("%s", out)
	}
}

func needPerl(t *testing.T) {
	t.Helper()
	if err := exec.Command("perl", "-MJSON", "-e", "1").Run(); err != nil {
		need.Missing(t, fmt.Errorf("perl with JSON: %w", err))
	}
}

// putImages writes files to images/100 of the volume vm.
func putImages(t *testing.T, addr string, files map[string][]byte) {
	t.Helper()
	client, err := nfs3.Dial(t.Context(), addr, "test", false)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	dir, err := client.Mnt(t.Context(), "/vm")
	for _, name := range []string{"images", "100"} {
		if err != nil {
			t.Fatal(err)
		}
		var args nfs3.MkDirArgs
		args.FH, args.Name = dir, name
		var res nfs3.CreateRes
		if err = client.Call(t.Context(), nfs.NFSProcedureMkDir, &args, &res); err == nil {
			dir, _, err = client.Lookup(t.Context(), dir, name)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range files {
		file, err := client.Create(t.Context(), dir, name, 0o644)
		if err != nil {
			t.Fatal(err)
		}
		const chunk = 256 << 10
		for at := 0; at < len(data); at += chunk {
			if _, _, err := client.Write(t.Context(), file, uint64(at), data[at:min(at+chunk, len(data))], nfs3.FileSync); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func runAgent(ctx context.Context, c config.Config) error {
	return daemon.Run(ctx, daemon.Options{Config: c, Version: versionText(), Log: slog.New(slog.DiscardHandler)})
}
