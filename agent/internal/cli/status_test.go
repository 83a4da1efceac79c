package cli

import (
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// fixedStatus has a replica in each state that a healthy agent can report.
func fixedStatus() control.Status {
	return control.Status{
		Agent: control.About{Version: "1.2.3", State: control.Running},
		Status: &replica.Status{
			Cluster: replica.ClusterStatus{ID: "00ff", Name: "home"},
			Node:    replica.NodeStatus{ID: 1, Name: "pve1", Address: "10.0.0.1:7370", Connected: true},
			Nodes: []replica.NodeStatus{
				{ID: 1, Name: "pve1", Address: "10.0.0.1:7370", Connected: true},
				{ID: 2, Name: "pve2", Address: "10.0.0.2:7370", Connected: true},
				{ID: 3, Name: "pve3", Address: "10.0.0.3:7370", AddressTrouble: "is not found at 10.0.0.3:7370",
					AddressRemedy: "see whether its agent runs; if it has another address now: trinas node address pve3 ADDRESS"},
			},
			Volumes: []replica.VolumeStatus{
				{ID: 5, Name: "vmstore", Primary: "pve1", Term: 4, Files: 12, UsedBytes: 3435973836, FreeBytes: 57 << 30, Clients: []volume.Rule{
					{Client: netip.MustParsePrefix("10.0.0.9/32"), Squash: volume.SquashNone},
					{Client: netip.MustParsePrefix("10.0.0.0/24"), ReadOnly: true, Squash: volume.SquashRoot},
				}, Replicas: []replica.ReplicaStatus{
					{Node: "pve1", Role: "primary", State: replica.UpToDate, Synced: 1000, Applied: 1000},
					{Node: "pve2", Role: "secondary", State: replica.SyncTarget, Synced: 700, LagEntries: 300, LagBytes: 3 << 30, LagSec: 95},
					{Node: "pve3", Role: "secondary", State: replica.Outdated, Synced: 500, LagEntries: 500, LagBytes: 5 << 30, LagSec: 4000, LagAtLeast: true},
				}},
				{ID: 8, Name: "iso", Missing: 1, Replicas: []replica.ReplicaStatus{
					{Node: "pve1", Role: "secondary", State: replica.Failed, Reason: "write objects/01/0000000000000101: input/output error"},
				}},
			},
			Margin: replica.Margin{Reason: "pve2 is behind by 3.0 GiB, pve3 is not connected"},
			Log:    replica.LogStatus{Bytes: 64 << 20, LimitBytes: 2 << 30},
		},
	}
}

// Goal: what trinas status shows is laid out for people, and changes only on purpose. Rewrite the
// expected text with: go test ./agent/internal/cli -run TestStatusText -update
func TestStatusText(t *testing.T) {
	empty := control.Status{Agent: control.About{Version: "1.2.3", State: control.Waiting}}
	none := fixedStatus()
	none.Volumes = nil
	none.Agent.State = control.Stopping
	for name, st := range map[string]control.Status{"status": fixedStatus(), "status-waiting": empty, "status-no-volumes": none} {
		golden(t, name, statusText(st))
	}
	golden(t, "volumes", volumeTable(fixedStatus().Volumes))
	golden(t, "volume", volumeText(fixedStatus().Volumes[0]))
	golden(t, "volume-closed", volumeText(fixedStatus().Volumes[1]))
	golden(t, "volumes-none", volumeTable(nil))
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name+".txt")
	if update := flag.Lookup("update"); update != nil && update.Value.String() == "true" {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
	}
}

func TestMain(m *testing.M) {
	flag.Bool("update", false, "rewrite the expected output in testdata")
	time.Local = time.UTC // the expected output has times
	os.Exit(m.Run())
}

func TestBytesText(t *testing.T) {
	for n, want := range map[uint64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 10 << 10: "10 KiB", 1536 << 20: "1.5 GiB", 1 << 63: "8.0 EiB"} {
		if got := text.Bytes(n); got != want {
			t.Errorf("%d: got %s, want %s", n, got, want)
		}
	}
}

// Goal: a node that runs on two machines is named with both addresses, and which one is to be repaired how.
func TestStatusText_Twice(t *testing.T) {
	got := placeText([]replica.NodeStatus{{Name: "a"}, {Name: "b", Twice: &replica.Twice{Older: "192.0.2.2", Younger: "192.0.2.9"}}})
	for _, want := range []string{"\nb runs twice: the one at 192.0.2.2 continues", "at 192.0.2.9 was started later", "trinas wipe"} {
		if !strings.Contains(got, want) || strings.Contains(got, "a runs") {
			t.Errorf("%q does not say %q", got, want)
		}
	}
}

// Goal: another node's address is taken by number, with the usual port where it has none; what is none is named.
func TestPeerAddress(t *testing.T) {
	for text, want := range map[string]string{"192.0.2.12": "192.0.2.12:7370", "192.0.2.12:99": "192.0.2.12:99", "2001:db8::1": "[2001:db8::1]:7370", "[2001:db8::1]:99": "[2001:db8::1]:99"} {
		if got, err := peerAddress(text); err != nil || got != want {
			t.Errorf("%s: %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "n2", "n2:7370", "192.0.2.12:0", "0.0.0.0", "192.0.2.12:"} {
		if got, err := peerAddress(text); err == nil || !strings.Contains(err.Error(), "give the other node's IP address") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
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
	got := statusText(control.Status{Status: &replica.Status{Volumes: []replica.VolumeStatus{{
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
