package hostcmd

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
)

// Goal: an agent without a cluster waits, becomes one's first node without a restart, serves a
// volume over NFS, keeps it over a restart, holds its data directory alone, and leaves a directory
// that rescue reads. Method: a whole agent, asked by the command line's client and an NFS client.
func TestDaemon_Life(t *testing.T) {
	c := agenttest.Config(t)
	ctx := t.Context()
	client, stop := clitest.StartAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Token(ctx); err == nil || !strings.Contains(err.Error(), "trinas init") {
		t.Errorf("token without a cluster: %v", err)
	}
	if _, err := client.Init(ctx, "home", "bad name"); err == nil || !strings.Contains(err.Error(), "name of the node") {
		t.Errorf("bad name: %v", err)
	}
	inv, err := client.Init(ctx, "home", "")
	if err != nil || !strings.HasPrefix(inv.Command, "trinas join "+c.Peer.Listen+" --token ") {
		t.Fatalf("init: %+v, %v", inv, err)
	}
	agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
	if _, err := client.Init(ctx, "again", ""); err == nil || !strings.Contains(err.Error(), "belongs to cluster home already, as n1") {
		t.Errorf("second init: %v", err)
	}
	if _, err := client.CreateVolume(ctx, "vm", 1); err != nil {
		t.Fatal(err)
	}
	agenttest.WriteFile(t, c.NFS.Listen[0], "hello")

	err = clitest.RunAgent()(ctx, c)
	if !errors.Is(err, datadir.ErrInUse) {
		t.Errorf("second agent on the directory: %v", err)
	}
	if err := stop(); err != nil {
		t.Errorf("stop: %v", err)
	}
	if _, err := os.Stat(c.Control.Socket); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is left behind: %v", err)
	}
	copied := rescued(t, c.DataDir)
	if copied != "hello" {
		t.Errorf("rescue copied %q", copied)
	}

	client, stop = clitest.StartAgent(t, c)
	agenttest.WaitFor(t, client, "volume with a primary", func(st control.Status) bool {
		return st.Agent.State == control.Running && len(st.Volumes) == 1 && st.Volumes[0].Primary == "n1"
	})
	if err := stop(); err != nil {
		t.Errorf("second stop: %v", err)
	}
	checkSalvage(t, c.DataDir)
}

// rescued is what agenttest.WriteFile has written, by the name that the command line's JSON has for it.
func rescued(t *testing.T, dir string) string {
	t.Helper()
	out, err := clitest.Run(t, "rescue", "list", dir, "vm", "--json", "--scratch", t.TempDir())
	var entries []struct{ Name string }
	if err != nil || json.Unmarshal([]byte(out), &entries) != nil || len(entries) != 1 || entries[0].Name != "/fi%FFle\x1b" {
		t.Fatalf("rescue list: %v, %s", err, out)
	}
	dest := filepath.Join(t.TempDir(), "copy")
	if out, err := clitest.Run(t, "rescue", "list", dir, "vm:"+entries[0].Name, "--scratch", t.TempDir()); err != nil || !strings.Contains(out, `fi\xffle`) {
		t.Errorf("rescue list of a volume ID: %q, %v", out, err)
	}
	if _, err := clitest.Run(t, "rescue", "copy", dir, "vm/"+entries[0].Name, dest, "--scratch", t.TempDir()); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(dest)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// Goal: without its data directory the agent makes none, says what it waits for, and takes part in no cluster; it continues when the
// directory is there.
func TestDataDir_Missing(t *testing.T) {
	c := agenttest.Config(t)
	if err := os.Remove(c.DataDir); err != nil {
		t.Fatal(err)
	}
	client, stop := clitest.StartAgent(t, c)
	agenttest.WaitFor(t, client, "what it waits for", func(st control.Status) bool {
		return strings.Contains(st.Agent.State, c.DataDir+": it does not exist: mount its disk")
	})
	if text, _ := clitest.Run(t, "--socket", c.Control.Socket, "status"); !strings.Contains(text, "mkdir -m 700 "+c.DataDir) {
		t.Errorf("trinas status: %s", text)
	}
	if _, err := clitest.Run(t, "--socket", c.Control.Socket, "ls", "vms"); err == nil || !strings.Contains(err.Error(), "waits for its data directory") {
		t.Errorf("trinas ls: %v", err)
	}
	if _, err := client.Init(t.Context(), "home", ""); err == nil || !strings.Contains(err.Error(), "it does not exist") {
		t.Errorf("trinas init: %v", err)
	}
	if _, err := os.Stat(c.DataDir); !os.IsNotExist(err) {
		t.Fatalf("the directory was made (%v)", err)
	}
	if err := os.Mkdir(c.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, client, "waiting for a cluster", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Error(err)
	}
	agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
	if err := stop(); err != nil {
		t.Error(err)
	}
}
