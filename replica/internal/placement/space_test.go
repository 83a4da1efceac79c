package placement

import (
	"testing"

	"trinas/replica/internal/status"
)

// Goal: a move leaves 15 % of the pool free, unless nothing is left to copy. It never ends in a full pool.
func TestCheckSpaceForMove(t *testing.T) {
	for _, tt := range []struct {
		free, need uint64
		fits       bool
	}{{200, 50, true}, {200, 51, false}, {130, 1, false}, {130, 0, true}, {0, 0, false}} {
		err := checkSpace(status.PoolStatus{Name: "hdd", FreeBytes: tt.free << 20, TotalBytes: 1000 << 20}, "n1", tt.need<<20, forMove)
		if (err == nil) != tt.fits {
			t.Errorf("%d MiB into a pool with %d of 1000 free: %v", tt.need, tt.free, err)
		}
	}
}

// Goal: a new disk is accepted if another node holds the same replicas in as little space.
func TestCheckNewDisk_Compression(t *testing.T) {
	node := func(name string, usedMiB uint64) status.NodeStatus {
		return status.NodeStatus{Name: name, Pools: &[]status.PoolStatus{{Name: "default", TotalBytes: 1000 << 20, FreeBytes: (1000 - usedMiB) << 20}}}
	}
	st := &status.Status{Nodes: []status.NodeStatus{node("n1", 1), node("n2", 300), node("n3", 10), node("n4", 10)}}
	st.Node.Name = "n1"
	st.Volumes = []status.VolumeStatus{{UsedBytes: 800 << 20, Replicas: []status.ReplicaStatus{
		{Node: "n1", State: status.Failed}, {Node: "n2", State: status.UpToDate}, {Node: "n3", State: status.SyncTarget}}}}
	for freeMiB, fits := range map[uint64]bool{300: true, 299: false} {
		if err := CheckNewDisk(st, status.PoolStatus{Name: "default", FreeBytes: freeMiB << 20}); (err == nil) != fits {
			t.Errorf("with %d MiB free: %v", freeMiB, err)
		}
	}
}
