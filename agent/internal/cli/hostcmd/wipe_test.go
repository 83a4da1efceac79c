package hostcmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
	"trinas/replica/disk"
)

// Goal: wipe deletes nothing unless the agent is stopped and the node's name is typed, and the only
// replica of a volume not without --force; then the node is gone, what is not trinas's stays, and the
// directory takes a new cluster.
func TestCommand_Wipe(t *testing.T) {
	c := agenttest.Config(t)
	client, stop := clitest.StartAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
	if _, err := client.CreateVolume(t.Context(), "vm", 1); err != nil {
		t.Fatal(err)
	}
	wipe := func(args ...string) (string, error) {
		return clitest.Run(t, append([]string{"wipe", "--data-dir", c.DataDir}, args...)...)
	}
	refused := func(err error, words ...string) {
		t.Helper()
		for _, w := range words {
			if err == nil || !strings.Contains(err.Error(), w) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%v, want one line with %q", err, w)
			}
		}
		if _, err := os.Stat(filepath.Join(c.DataDir, "node.json")); err != nil {
			t.Errorf("refused, and yet: %v", err)
		}
	}
	_, err := wipe("--yes", "n1", "--force")
	refused(err, "in use", "systemctl stop trinas.socket")
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	_, err = wipe()
	refused(err, "node n1 of cluster home", "replicas of vm", "only replica of vm", "nothing was deleted", "--yes n1")
	_, err = wipe("--yes", "n2", "--force")
	refused(err, "--yes n1")
	_, err = wipe("--yes", "n1")
	refused(err, "only replica of vm", "--force", "trinas rescue")

	purge, err := os.ReadFile("../../../../debian/trinas.postrm")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range agentuser.OwnFiles() {
		if !slices.Contains(strings.Fields(strings.ReplaceAll(string(purge), ";", " ")), name) {
			t.Errorf("debian/trinas.postrm leaves %s", name)
		}
		if err := os.WriteFile(filepath.Join(c.DataDir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	mine := filepath.Join(c.DataDir, "lost+found")
	if err := os.Mkdir(mine, 0o700); err != nil {
		t.Fatal(err)
	}
	if out, err := wipe("--yes", "n1", "--force"); err != nil || !strings.HasPrefix(out, "Deleted: node n1 of cluster home") {
		t.Fatalf("%q, %v", out, err)
	}
	if left, err := os.ReadDir(c.DataDir); err != nil || len(left) != 1 || left[0].Name() != "lost+found" {
		t.Errorf("left: %v, %v", left, err)
	}
	if out, err := wipe(); err != nil || !strings.Contains(out, "holds nothing") {
		t.Errorf("again: %q, %v", out, err)
	}
	client, stop = clitest.StartAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "new", ""); err != nil {
		t.Errorf("init afterwards: %v", err)
	}
	if err := stop(); err != nil {
		t.Error(err)
	}

	// Without its identity nobody can say whose data it is: the path has to be typed.
	identity := filepath.Join(c.DataDir, "node.json")
	if err := os.Remove(identity); err != nil {
		t.Fatal(err)
	}
	if _, err := wipe("--yes", "n1"); err == nil || !strings.Contains(err.Error(), "--yes "+c.DataDir) {
		t.Errorf("orphan: %v", err)
	}
	if _, err := wipe("--yes", c.DataDir); err != nil {
		t.Error(err)
	}
	if _, err := clitest.Run(t, "wipe", "--data-dir", c.DataDir+"/none"); err == nil || !strings.Contains(err.Error(), "--data-dir") {
		t.Errorf("no directory: %v", err)
	}
}

// Goal: purging the package takes a node's keys away where no replica is left; replicas stay, with the keys that they need, and it says so.
func TestPackage_Purge(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "var/lib/trinas")
	fsys := disk.OS(dir)
	purge := func() string {
		t.Helper()
		cmd := exec.Command("sh", "../../../../debian/trinas.postrm", "purge")
		cmd.Env = append(os.Environ(), "DPKG_ROOT="+root)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	if out := purge(); out != "" { // there is no such directory
		t.Errorf("says %q", out)
	}
	if _, err := replica.Init(replica.Options{Disk: fsys, Advertise: "127.0.0.1:7370"}, "home", "n1"); err != nil {
		t.Fatal(err)
	}
	if err := fsys.MkdirAll(replica.VolumeDir(7)); err != nil {
		t.Fatal(err)
	}
	if out := purge(); !strings.Contains(out, "keeps this node's replicas") {
		t.Errorf("says %q", out)
	}
	if _, err := replica.Inspect(fsys); err != nil {
		t.Errorf("with a replica: %v", err)
	}
	if err := fsys.RemoveAll(replica.VolumeDir(7)); err != nil {
		t.Fatal(err)
	}
	if out := purge(); out != "" {
		t.Errorf("says %q", out)
	}
	if left, err := os.ReadDir(dir); !os.IsNotExist(err) {
		t.Errorf("the directory is left, with %v: %v", left, err)
	}
}

// Goal: wipe also removes the copy of the node's identity, even if the data directory is gone. The
// agent would otherwise return to its cluster as a diskless node.
func TestCommand_WipeStateDir(t *testing.T) {
	for _, diskLost := range []bool{false, true} {
		c := agenttest.Config(t)
		c.StateDir = t.TempDir()
		client, stop := clitest.StartAgent(t, c)
		agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
		if _, err := client.Init(t.Context(), "home", ""); err != nil {
			t.Fatal(err)
		}
		agenttest.WaitFor(t, client, "the copy", func(control.Status) bool {
			_, err := replica.InspectStateDir(disk.OS(c.StateDir))
			return err == nil
		})
		file := filepath.Join(t.TempDir(), "trinas.toml")
		err := errors.Join(stop(), os.WriteFile(file, fmt.Appendf(nil, "data_dir = %q\nstate_dir = %q\n", c.DataDir, c.StateDir), 0o600))
		if diskLost {
			err = errors.Join(err, os.RemoveAll(c.DataDir))
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, err := clitest.Run(t, "wipe", "--config", file); err == nil || !strings.Contains(err.Error(), "--yes n1") {
			t.Errorf("without a confirmation: %v", err)
		}
		out, err := clitest.Run(t, "wipe", "--config", file, "--yes", "n1")
		if left, _ := os.ReadDir(c.StateDir); err != nil || len(left) > 0 {
			t.Errorf("%q, %v; the state directory has %v", out, err, left)
		}
	}
}
