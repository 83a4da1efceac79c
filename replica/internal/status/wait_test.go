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
