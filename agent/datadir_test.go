package main

import (
	"os"
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/replica/disk"
)

// Goal: without its data directory the agent makes none, says what it waits for, and takes part in no cluster; it goes on when the
// directory is there.
func TestDataDir_Missing(t *testing.T) {
	c := testConfig(t)
	if err := os.Remove(c.DataDir); err != nil {
		t.Fatal(err)
	}
	client, stop := startAgent(t, c)
	waitFor(t, client, "what it waits for", func(st control.Status) bool {
		return strings.Contains(st.Agent.State, c.DataDir+": it does not exist: mount its disk")
	})
	if text := statusText(status(t, client)); !strings.Contains(text, "mkdir -m 700 "+c.DataDir) {
		t.Errorf("trinas status: %s", text)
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
	waitFor(t, client, "waiting for a cluster", inState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Error(err)
	}
	waitFor(t, client, "running", inState(control.Running))
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// Goal: an agent that has begun with the empty directory below its disk goes on with the disk when that is mounted. Method: another
// directory at the same path is as good.
func TestDataDir_MountedLater(t *testing.T) {
	c := testConfig(t)
	client, stop := startAgent(t, c)
	waitFor(t, client, "waiting", inState(control.Waiting))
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
	waitFor(t, client, "waiting", inState(control.Waiting))
	if err := os.Remove(c.DataDir); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(disk, c.DataDir); err != nil {
		t.Fatal(err)
	}
	waitFor(t, client, "running", inState(control.Running))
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
	c, mem := testConfig(t), disk.NewMem(1)
	onMem := func(d *daemon) { d.files = mem.FS() }
	client, stop := startAgent(t, c, onMem)
	waitFor(t, client, "waiting", inState(control.Waiting))
	if _, err := client.Init(t.Context(), "home", ""); err != nil {
		t.Fatal(err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	mem.SetCopyOnWrite(true)
	mem.SetSpace(1)
	client, _ = startAgent(t, c, onMem)
	waitFor(t, client, "what it waits for", func(st control.Status) bool { return strings.Contains(st.Agent.State, "its file system is full") })
	mem.SetSpace(0)
	waitFor(t, client, "running", inState(control.Running))
}
