package daemon

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/nfsgw/nfs3"
)

// Goal: after a reboot, the disks of the guests that ran before are no longer active. A restart of the
// agent deactivates nothing, and a reboot leaves alone what Proxmox would not activate again, or has
// just activated.
func TestReleaseAfterBoot(t *testing.T) {
	t.Parallel()
	a, ctx := agenttest.StartCluster(t, 1, runWithStateDir)[0], t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := a.CreateVolume(ctx, "vm", 0)
	must(err)
	nfs, err := nfs3.Dial(ctx, a.Config.NFS.Listen[0], "test", false)
	must(err)
	defer nfs.Close()
	paths := []string{"images/100/stale", "images/100/started", "other"}
	root, err := nfs.Mnt(ctx, "/vm")
	must(err)
	images, err := nfs.MkDir(ctx, root, "images", 0o755)
	must(err)
	guest, err := nfs.MkDir(ctx, images, "100", 0o755)
	must(err)
	for _, path := range paths {
		dir := root
		if strings.Contains(path, "/") {
			dir = guest
		}
		_, err := nfs.Create(ctx, dir, filepath.Base(path), 0o644)
		must(errors.Join(err, a.Activate(ctx, "vm", path, time.Minute)))
	}

	client, stop := a.Client, a.Stop
	record := filepath.Join(filepath.Dir(a.Config.Control.Socket), "state", BootFile)
	active := func() string {
		var all []bool
		for _, path := range paths {
			disk, err := client.Disk(ctx, "vm", path)
			must(err)
			all = append(all, !disk.Inactive)
		}
		return fmt.Sprint(all)
	}
	for _, step := range []struct {
		rebooted bool
		want     string
	}{{false, "[true true true]"}, {true, "[false true true]"}} {
		must(stop())
		if step.rebooted {
			must(os.WriteFile(record, []byte("an earlier boot"), 0o600))
		}
		client, stop = agenttest.Start(t, a.Config, runWithStateDir)
		agenttest.WaitFor(t, client, "an agent", agenttest.InState(control.Running))
		if step.rebooted {
			must(client.Activate(ctx, "vm", paths[1], time.Minute))
		} else {
			time.Sleep(2 * time.Second) // for a wrong deactivation to happen
		}
		agenttest.WaitFor(t, client, step.want, func(control.Status) bool { return active() == step.want })
	}
	time.Sleep(time.Second)
	if got := active(); got != "[false true true]" {
		t.Errorf("in the end these are active: %s", got)
	}
}
