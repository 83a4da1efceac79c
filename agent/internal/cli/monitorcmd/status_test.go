package monitorcmd

import (
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

func TestStatusText_Clock(t *testing.T) {
	st := clitest.FixedStatus()
	st.Nodes[1].ClockAhead = -30 * 24 * time.Hour
	if got := StatusText(st); !strings.Contains(got, "\nThe clock of pve2 is 30 days behind: set it right there (timedatectl; chronyc tracking).\n") {
		t.Errorf("status: %s", got)
	}
}

// Goal: what trinas status shows is laid out for people, and changes only on purpose. Rewrite the
// expected text with: go test ./agent/internal/cli -run TestStatusText -update
func TestStatusText(t *testing.T) {
	empty := control.Status{Agent: control.About{Version: "1.2.3", State: control.Waiting}}
	none := clitest.FixedStatus()
	none.Volumes = nil
	none.Agent.State = control.Stopping
	for name, st := range map[string]control.Status{"status": clitest.FixedStatus(), "status-waiting": empty, "status-no-volumes": none} {
		clitest.Golden(t, name, StatusText(st))
	}
}

// Goal: a lack names a node that can make the replica: one that is there to stay, and has none; where there is none, what helps then.
func TestStatusText_Lack(t *testing.T) {
	v := replica.VolumeStatus{Name: "v", Replicas: []replica.ReplicaStatus{{Node: "a"}, {Node: "b"}}}
	nodes := []replica.NodeStatus{{Name: "a", Connected: true}, {Name: "b", Connected: true}, {Name: "down"},
		{Name: "new", Connected: true, Joining: true}, {Name: "old", Connected: true, Leaving: true}}
	if got := lackText(v, nodes); !strings.Contains(got, "trinas token") {
		t.Errorf("nobody can: %q", got)
	}
	if got := lackText(v, append(nodes, replica.NodeStatus{Name: "c", Connected: true})); !strings.Contains(got, "trinas volume rebuild v c ") {
		t.Errorf("c can: %q", got)
	}
}

// Goal: the status shows a resync's rate and why it waits, and the backlog of merges.
func TestStatus_ResyncAndMerges(t *testing.T) {
	resync := &replica.ResyncStatus{DoneBytes: 1 << 30, TotalBytes: 4 << 30, SecondsLeft: 30, BytesPerSecond: 100 << 20, Waiting: "this node is out of space"}
	got := StatusText(control.Status{Status: &replica.Status{Volumes: []replica.VolumeStatus{{
		Name: "vms", Primary: "n1", Replicas: []replica.ReplicaStatus{{Node: "n3", State: replica.SyncTarget, Resync: resync}},
		Merges: &replica.MergeStatus{Layers: 2, Bytes: 64 << 20, Waiting: "the volume is out of space"},
	}}}})
	for _, want := range []string{
		"25.0% of 4.0 GiB, 30s left at 100 MiB/s",
		"the resync of vms on n3 waits: this node is out of space",
		"vms is reclaiming the space of deleted snapshots: 2 to go, with 64 MiB to move; it waits because the volume is out of space",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
}
