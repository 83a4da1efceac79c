package daemon

import (
	"os"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/replica/disk"
)

// Goal: an agent that has begun with the empty directory below its disk continues with the disk when that is mounted. Method: another
// directory at the same path is as good.
func TestDataDir_MountedLater(t *testing.T) {
	c := agenttest.Config(t)
	client, stop := startAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	disk := c.DataDir + "-disk"
	if err := os.Rename(c.DataDir, disk); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(c.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	client, _ = startAgent(t, c)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if err := os.Remove(c.DataDir); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(disk, c.DataDir); err != nil {
		t.Fatal(err)
	}
	agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
	if st := status(t, client); st.Cluster.Name != "home" {
		t.Errorf("cluster %q", st.Cluster.Name)
	}
}

func status(t *testing.T, client *control.Client) control.Status {
	t.Helper()
	st, err := client.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// Goal: an agent whose disk has no space for a start does not exit. It says so, and starts when there is space.
func TestDataDir_Full(t *testing.T) {
	c, mem := agenttest.Config(t), disk.NewMem(1)
	onMem := func(d *daemon) { d.files = mem.FS() }
	client, stop := startAgent(t, c, onMem)
	agenttest.WaitFor(t, client, "waiting", agenttest.InState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	mem.SetCopyOnWrite(true)
	mem.SetSpace(1)
	client, _ = startAgent(t, c, onMem)
	agenttest.WaitFor(t, client, "what it waits for", func(st control.Status) bool { return strings.Contains(st.Agent.State, "its file system is full") })
	mem.SetSpace(0)
	agenttest.WaitFor(t, client, "running", agenttest.InState(control.Running))
}
