package clustercmd

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/ha"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
)

// --apply passes each command to ha-manager, and stops at the first that fails.
func TestApplyRules(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\n[ \"$2\" != set ] || { echo no quorum >&2; exit 255; }\n"
	if err := os.WriteFile(filepath.Join(dir, ha.Command), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	var out strings.Builder
	c := &Commands{&base.Env{ErrOut: term.NewScreen(&out)}}
	err := c.applyRules(t.Context(), [][]string{{"rules", "remove", "a"}, {"rules", "set", "b"}, {"rules", "add", "c"}})
	if out.String() != "Ran ha-manager rules remove a\n" || err == nil || !strings.Contains(err.Error(), "rules set b: exit status 255: no quorum") {
		t.Errorf("it prints %q, and returns %v", out.String(), err)
	}
}

// Goal: trinas ha status is laid out for people, and changes only on purpose (-update).
func TestHATable(t *testing.T) {
	dir, err := filepath.Abs("../../../ha/testdata/pve") // pve.Dir refuses a path with ".."
	if err != nil {
		t.Fatal(err)
	}
	c, err := ha.Read(pve.Dir(dir))
	if err != nil {
		t.Fatal(err)
	}
	st := *clitest.FixedStatus().Status
	st.Volumes[0].Name = "vms"
	clitest.Golden(t, "ha-status", HATable(ha.Status(c, st)))
	clitest.Golden(t, "ha-status-none", HATable(nil))
	guests := ha.Status(c, st)
	guests[0].Disarm = "freeze"
	if text := HATable(guests); text != ha.Disarmed("freeze")+"\n\n"+HATable(ha.Status(c, st)) {
		t.Errorf("disarmed:\n%s", text)
	}
}

// Goal: the commands read Proxmox's files where the configuration says, and a real agent; advise ends with
// status 1 while something is to be set; without Proxmox they say so.
func TestCommand_HA(t *testing.T) {
	c := agenttest.Config(t)
	c.Node.Name = "pve1"
	agent, _ := clitest.StartAgent(t, c)
	agenttest.WaitFor(t, agent, "waiting", agenttest.InState(control.Waiting))
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../../ha/testdata/pve")); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "trinas.toml")
	use := func(dir string) {
		if err := os.WriteFile(file, []byte("[pve]\ndir = \""+dir+"\"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	run := func(args ...string) (string, error) {
		return clitest.Run(t, append(args, "--config", file, "--socket", c.Control.Socket)...)
	}
	use(dir)
	if _, err := run("ha", "status"); err == nil || !strings.Contains(err.Error(), "trinas init") {
		t.Errorf("no cluster yet: %v", err)
	}
	if _, err := agent.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	if _, err := agent.CreateVolume(t.Context(), "vms", 1); err != nil {
		t.Fatal(err)
	}
	out, err := run("ha", "status", "--json")
	var guests []ha.Guest
	if err == nil {
		err = json.Unmarshal([]byte(out), &guests)
	}
	if err != nil || len(guests) != 4 || guests[1].SID != "vm:100" || !guests[1].Nodes[0].Able || guests[1].Nodes[1].Able ||
		guests[1].Volumes[0] != (ha.Volume{Name: "vms", Primary: "pve1"}) {
		t.Errorf("status: %v\n%s", err, out)
	}
	var status base.ExitStatus
	out, err = run("ha", "advise")
	if !errors.As(err, &status) || status != 1 || !strings.Contains(out, "pvesh set /cluster/options --ha shutdown_policy=migrate") {
		t.Errorf("advise: %v\n%s", err, out)
	}
	use(t.TempDir())
	if _, err := run("ha", "status"); err == nil || !strings.Contains(err.Error(), "pve.dir") {
		t.Errorf("without Proxmox: %v", err)
	}
}
