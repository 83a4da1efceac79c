package cli

import (
	"strings"
	"testing"

	"trinas/agent/control"
	"trinas/agent/internal/cli/clitest"
	"trinas/agent/internal/cli/clustercmd"
	"trinas/agent/internal/cli/monitorcmd"
	"trinas/agent/load"
	"trinas/replica"
)

// Goal: the tables show pools, moves between them, and those that are unavailable.
func TestTables_Pools(t *testing.T) {
	pools := func(hdd replica.PoolStatus) *[]replica.PoolStatus {
		hdd.Name = "hdd"
		return &[]replica.PoolStatus{{Name: replica.DefaultPool}, hdd}
	}
	bulk := replica.VolumeStatus{Name: "bulk", Primary: "n1", FreeBytes: 1 << 40, Settings: map[string]string{"pool": "hdd"}, Replicas: []replica.ReplicaStatus{
		{Node: "n1", Role: "primary", State: replica.UpToDate, Pool: "hdd"},
		{Node: "n2", Role: "secondary", State: replica.UpToDate, PoolMove: &replica.PoolMove{To: "hdd", DoneBytes: 1 << 30, TotalBytes: 4 << 30}},
		{Node: "n3", Role: "secondary", State: replica.UpToDate, PoolMove: &replica.PoolMove{To: "hdd", Waits: "the replica on n2 moves first"}}}}
	vms := replica.VolumeStatus{Name: "vms", Primary: "n1", FreeBytes: 1 << 30, Replicas: []replica.ReplicaStatus{
		{Node: "n1", Role: "primary", State: replica.UpToDate}, {Node: "w", Role: replica.RoleWitness, State: replica.UpToDate}}}
	st := replica.Status{Cluster: replica.ClusterStatus{Name: "office"}, Node: replica.NodeStatus{Name: "n1"}, Volumes: []replica.VolumeStatus{bulk, vms},
		Nodes: []replica.NodeStatus{
			{Name: "n1", Connected: true, Pools: pools(replica.PoolStatus{})},
			{Name: "n2", Connected: true, Pools: pools(replica.PoolStatus{Lack: "it is full"})},
			{Name: "n3", Connected: true, Pools: pools(replica.PoolStatus{Unavailable: "it is missing"})},
			{Name: "w", Connected: true, Witness: true}}}
	for i := range st.Nodes {
		st.Nodes[i].ID, st.Nodes[i].Address = uint64(i+1), "192.0.2.1:7370"
	}
	loads := control.Load{Nodes: []control.NodeLoad{{Node: "n1", Load: &load.Report{Pools: []load.Pool{
		{Name: "hdd", Capacity: load.Amount{UsedBytes: 1 << 40, TotalBytes: 4 << 40},
			Disk: &load.Disk{Device: "sdb", UtilPercent: 98, WritesPerSec: 150, WriteBytesPerSec: 600 << 10, WriteMs: 45}},
		{Name: "usb", Unavailable: true}}}}, {Node: "n2"}}}
	clitest.Golden(t, "pools", strings.Join([]string{
		monitorcmd.StatusText(control.Status{Status: &st, Agent: control.About{State: control.Running}}), clustercmd.VolumeTable(st.Volumes), clustercmd.VolumeText(bulk), clustercmd.NodeTable(st), monitorcmd.LoadText(loads),
		monitorcmd.SpaceText(control.Space{Volumes: []control.VolumeSpace{{Volume: "bulk", Pool: "hdd"}, {Volume: "vms"}}}, false, false),
	}, "----\n"))
}
