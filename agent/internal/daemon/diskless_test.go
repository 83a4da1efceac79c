package daemon

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/replica"
	"trinas/replica/disk"
)

// withStateDir gives an agent a state directory beside its control socket.
func withStateDir(c config.Config) config.Config {
	c.StateDir, c.Log.StuckAfter = filepath.Join(filepath.Dir(c.Control.Socket), "state"), config.Duration(2*time.Second)
	return c
}

// runWithStateDir runs all runs of an agent that has a state directory.
func runWithStateDir(ctx context.Context, c config.Config) error {
	return Run(ctx, testOptions(withStateDir(c)))
}

func isDiskless(st control.Status) bool {
	return st.Status != nil && st.Node.Diskless != "" && st.Agent.State == control.Running && st.Cluster.Primary != ""
}

// Goal: a member whose data directory is empty runs diskless. It keeps its ID after trinas node rebuild.
// The procedure of release 0.3.0, which joins a replacement, still works once no image is active there.
func TestDiskless_EmptyDataDir(t *testing.T) {
	t.Parallel()
	agents, ctx := agenttest.StartCluster(t, 3, runWithStateDir), t.Context()
	first, third := agents[0], agents[2]
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(first.CreateVolume(ctx, "vm", 3))
	if _, err := third.RebuildNode(ctx); err == nil || !strings.Contains(err.Error(), "runs with its data disk") {
		t.Errorf("a rebuild with the disk: %v", err)
	}
	client, stop := third.Client, third.Stop
	loseDisk := func() {
		must(nil, errors.Join(stop(), os.RemoveAll(third.Config.DataDir), os.Mkdir(third.Config.DataDir, 0o700)))
		client, stop = agenttest.Start(t, third.Config, runWithStateDir)
		agenttest.WaitFor(t, client, "a diskless node", isDiskless)
	}
	id := func() uint64 {
		st, err := client.Status(ctx)
		must(nil, err)
		return st.Node.ID
	}
	healthy := func(st control.Status) bool {
		return st.Status != nil && st.Health.Verdict == replica.OK && len(st.Nodes) == 3
	}
	agenttest.WaitFor(t, client, "health", healthy)

	old := id()
	loseDisk()
	must(client.RebuildNode(ctx))
	if agenttest.WaitFor(t, client, "health", healthy); id() != old {
		t.Errorf("the rebuilt node has the ID %d, want %d", id(), old)
	}

	loseDisk()
	invitation, err := first.ReplaceNode(ctx, "n3")
	must(nil, err)
	agenttest.WriteFile(t, third.Config.NFS.Listen[0], "written without a disk")
	must(nil, client.Activate(ctx, "vm", agenttest.WrittenFile, time.Minute))
	if err := client.Join(ctx, "", invitation.Address, invitation.Token); err == nil || !strings.Contains(err.Error(), "is active on it") {
		t.Fatalf("a join with an active image: %v", err)
	}
	must(nil, client.Deactivate(ctx, "vm", agenttest.WrittenFile, time.Minute))
	must(nil, client.Join(ctx, "", invitation.Address, invitation.Token))
	if agenttest.WaitFor(t, client, "health", healthy); id() == old {
		t.Error("the replacement has the old ID")
	}
}

// Goal: an abandoned run changes nothing by a path, also through a subdirectory that it has kept.
func TestRevocable(t *testing.T) {
	var revoked atomic.Bool
	dir := t.TempDir()
	sub := revocable{disk.OS(dir), &revoked}.Sub("log")
	if err := disk.ReplaceFile(sub, "a", nil); err != nil {
		t.Fatal(err)
	}
	revoked.Store(true)
	_, opened := sub.Open("b", disk.Create)
	for i, err := range []error{opened, sub.MkdirAll("c"), sub.Rename("a", "d"), sub.Remove("a"), sub.RemoveAll("a")} {
		if err == nil {
			t.Errorf("change %d has succeeded", i)
		}
	}
}
