package status

import (
	"strings"
	"testing"

	"trinas/replica/internal/quorum"
)

// Goal: when writes wait because nodes are out of space, the advice is to free space, and names those nodes.
func TestExplainWait_FullNodes(t *testing.T) {
	for _, c := range []struct {
		full         []string
		reason, next string
	}{
		{nil, "a majority of the replicas", "start the nodes that are down, and let a resync finish"},
		{[]string{"n10"}, "a majority of the replicas", "free some space on n10,"},
		{[]string{"n1", "n10", "n2"}, "no space is left on n1, n10, n2", "delete images or snapshots"},
	} {
		st := Status{
			Nodes: []NodeStatus{{ID: 1, Name: "n1", Connected: true}, {ID: 2, Name: "n10", Connected: true}, {ID: 3, Name: "n2"}},
			Volumes: []VolumeStatus{{ID: 7, Primary: "n1", voters: quorum.Of([]uint64{1, 2, 3}), Replicas: []ReplicaStatus{
				{Node: "n1", State: UpToDate}, {Node: "n10", State: Outdated}, {Node: "n2", State: Outdated}}}},
		}
		for _, name := range c.full {
			st.node(name).full = true
		}
		if reason, next := ExplainWait(&st, 7, false); !strings.Contains(reason, c.reason) || !strings.Contains(next, c.next) {
			t.Errorf("with %v full: %q; next: %q", c.full, reason, next)
		}
	}
}

// Goal: refused writes are blamed on the quota if that is the nearer limit, also just after it was raised.
func TestExplainWait_Refused(t *testing.T) {
	const mib, quota, disk = 1 << 20, "the volume has reached its quota", "the volume is full"
	for name, tt := range map[string]struct {
		volume VolumeStatus
		want   string
	}{
		"at the quota": {VolumeStatus{Full: true, QuotaBytes: 20 * mib, UsedBytes: 20 * mib, DiskFreeBytes: 900 * mib}, quota},
		"quota raised": {VolumeStatus{QuotaBytes: 24 * mib, UsedBytes: 20 * mib, FreeBytes: 4 * mib, DiskFreeBytes: 900 * mib}, quota},
		"disk full":    {VolumeStatus{Full: true, QuotaBytes: 900 * mib, UsedBytes: 20 * mib}, disk},
		"disk freed":   {VolumeStatus{QuotaBytes: 900 * mib, UsedBytes: 20 * mib, FreeBytes: 4 * mib, DiskFreeBytes: 4 * mib}, disk},
		"no quota":     {VolumeStatus{Full: true, UsedBytes: 20 * mib}, disk},
	} {
		tt.volume.ID = 1
		if reason, _ := ExplainWait(&Status{Volumes: []VolumeStatus{tt.volume}}, 1, true); reason != tt.want {
			t.Errorf("%s: %q, want %q", name, reason, tt.want)
		}
	}
}
