package clustercmd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/daemon"
)

// Goal: the directory from --data-dir is the one that the agent, check, rescue, move-data and wipe
// use afterwards, and the admin's file is never edited. A failed join leaves no directory and no
// record. Method: a whole agent that reads a configuration file at each start.
func TestSetup_DataDir(t *testing.T) {
	c := agenttest.Config(t)
	top, configured := filepath.Dir(c.DataDir), c.DataDir
	file, first, second := top+"/trinas.toml", top+"/first", top+"/second"
	text := fmt.Sprintf("# the admin's comment\ndata_dir = %q\n[pve]\ndir = \"\"\n[peer]\nlisten = %q\n[nfs]\nlisten = %q\n", configured, c.Peer.Listen, c.NFS.Listen[0])
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	start := func(state, dir string) (stop func() error) {
		t.Helper()
		loaded, err := config.Load(file, false)
		if err != nil || loaded.DataDir != dir {
			t.Fatalf("data directory %s, want %s: %v", loaded.DataDir, dir, err)
		}
		c.DataDir = loaded.DataDir
		client, stop := agenttest.Start(t, c, clitest.RunAgent(func(o *daemon.Options) { o.ConfigFile = file }))
		agenttest.WaitFor(t, client, state, agenttest.InState(state))
		return stop
	}
	says := func(want string, args ...string) string {
		t.Helper()
		out, err := clitest.Run(t, append(args, "--socket", c.Control.Socket)...)
		if !strings.Contains(fmt.Sprint(out, err), want) {
			t.Fatalf("trinas %v: %s%v\nwant %q", args, out, err, want)
		}
		return out
	}

	stop := start(control.Waiting, configured)
	says("is empty", "init", "--data-dir", "")
	says("is not a network", "init", "--network", "lan")
	other := agenttest.StartCluster(t, 1, clitest.RunAgent())[0] // its node has the same name
	inv, err := other.Token(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	says("member already", "join", inv.Address, "--token", inv.Token, "--data-dir", first)
	for _, path := range []string{first, top + "/trinas.auto.toml"} {
		if _, err := os.Stat(path); err == nil {
			t.Errorf("a failed join has left %s", path)
		}
	}
	var created control.Created
	err = json.Unmarshal([]byte(says("token", "init", "--data-dir", first, "--network", "127.0.0.0/8", "--json")), &created)
	if s := created.Setup; err != nil || s.DataDir != first || s.FreeBytes == 0 || s.Device == "" || s.Network != "127.0.0.0/8" || s.Address != c.Peer.Listen {
		t.Fatalf("%+v, %v", created, err)
	}
	says("is created", "volume", "create", "vm")
	says("ok-to-stop", "node", "move-data", second, "--config", file)
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	says("has moved from "+first, "node", "move-data", second, "--config", file)
	stop = start(control.Running, second)
	says("vm", "volume", "list")
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	says("are free in "+second, "check", "--config", file)
	says("\nvm ", "rescue", "list", configured, "--config", file)
	says("Deleted: node n1 of cluster trinas in "+second, "wipe", "--yes", "n1", "--force", "--config", file)
	if now, err := os.ReadFile(file); err != nil || string(now) != text {
		t.Errorf("the configuration is now %q: %v", now, err)
	}

	// An agent that read its configuration before the move must not wait in the old directory.
	c.DataDir = first
	err = clitest.RunAgent(func(o *daemon.Options) { o.ConfigFile = file })(t.Context(), c)
	if err == nil || !strings.Contains(err.Error(), "has changed to "+second) {
		t.Errorf("an agent with the old directory: %v", err)
	}
}
