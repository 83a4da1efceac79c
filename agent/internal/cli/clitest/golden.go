package clitest

import (
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/volume"
)

// FixedStatus has a replica in each state that a healthy agent can report.
func FixedStatus() control.Status {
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

func Golden(t *testing.T, name, got string) {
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
