package placement

import (
	"slices"
	"testing"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/local"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// noFailures is the supervisor of a node whose replicas all work.
type noFailures struct{}

func (noFailures) FailureOf(volume.ID) error   { return nil }
func (noFailures) IsRebuilding(volume.ID) bool { return false }

func (noFailures) PoolsOfReplicas() map[volume.ID]string { return nil }

const gib = 1 << 30

// vms is on nodes 1 to 3, and uses 10 GiB.
func vms() cluster.Volume { return cluster.Volume{ID: 7, Name: "vms", Replicas: []uint64{1, 2, 3}} }

func newPlanner(n *parttest.Node) *Planner {
	return New(Config{Env: n.Env, Cluster: n.Cluster, Peers: n.Peers, Replicas: &local.Table{}, Net: n.Net, Supervisor: noFailures{},
		ReplaceAfter: time.Hour,
		Status: func(map[uint64]status.Report) status.Status {
			return status.Status{Volumes: []status.VolumeStatus{{ID: 7, UsedBytes: 10 * gib}}}
		},
		LoadScore: func(node uint64) int { return -int(node) }, // the last node is the most idle
		Pools:     func() []status.PoolStatus { return []status.PoolStatus{{Name: "default", FreeBytes: 100 * gib}} },
	})
}

// The replica of node 3 moves to node 4 or 5, depending on their reports.
func TestMoveVolume(t *testing.T) {
	free := func(gibs uint64) *status.Report { return &status.Report{FreeBytes: gibs * gib} }
	failed := &status.Report{FreeBytes: 100 * gib, Failed: map[volume.ID]string{7: "input/output error"}}
	for name, c := range map[string]struct {
		n4, n5  *status.Report
		to      string
		want    uint64
		refusal string
	}{
		"more free space":                 {n4: free(100), n5: free(50), want: 4},
		"the same free space, less load":  {n4: free(100), n5: free(100), want: 5},
		"not to the remains of a replica": {n4: free(20), n5: failed, want: 4},
		"not to an unreachable node":      {n4: free(20), want: 4},
		"the admin's choice":              {n4: free(100), n5: free(20), to: "n5", want: 5},
		"no node is left":                 {n5: failed, want: 3, refusal: "let another node join first"},
		"the chosen node is unreachable":  {n4: free(100), to: "n5", want: 3, refusal: "cannot be reached"},
		"the chosen node has a replica":   {to: "n2", want: 3, refusal: "already"},
	} {
		t.Run(name, func(t *testing.T) {
			parttest.Run(t, parttest.Members(5, vms()), func(t *testing.T, n *parttest.Node) {
				n.Net.Reports[4], n.Net.Reports[5] = c.n4, c.n5
				n.Peers.Gather(t.Context())
				parttest.WantError(t, newPlanner(n).MoveVolume(t.Context(), "vms", "n3", c.to), c.refusal)
				if got := n.Cluster.Volume(7).Replicas; !slices.Equal(got, []uint64{1, 2, c.want}) {
					t.Errorf("the replicas are %v, want the third one on node %d", got, c.want)
				}
			})
		})
	}
}

// A replica moves away from a node only after that has been unreachable for ReplaceAfter in one piece.
func TestDepartures(t *testing.T) {
	parttest.Run(t, parttest.Members(4, vms()), func(t *testing.T, n *parttest.Node) {
		p, report := newPlanner(n), n.Net.Reports[3]
		for i, step := range []struct {
			n3   *status.Report
			wait time.Duration
			due  int
		}{{nil, 59 * time.Minute, 0}, {report, time.Second, 0}, {nil, 59 * time.Minute, 0}, {nil, time.Minute, 1}} {
			n.Net.Reports[3] = step.n3
			p.noteAway()
			time.Sleep(step.wait)
			if due := p.departures(n.Cluster.State()); len(due) != step.due || step.due == 1 && due[0].from != 3 {
				t.Errorf("step %d: %+v is due, want %d", i, due, step.due)
			}
		}
	})
}

func TestRemoveNode_NeedsAPlaceForItsReplicas(t *testing.T) {
	for nodes, refusal := range map[uint64]string{3: "no other node could take", 4: ""} {
		parttest.Run(t, parttest.Members(nodes, vms()), func(t *testing.T, n *parttest.Node) {
			parttest.WantError(t, newPlanner(n).RemoveNode(t.Context(), "n3"), refusal)
			if s := n.Cluster.State(); s.Node(3).Leaving != (refusal == "") {
				t.Errorf("with %d nodes, n3 is %+v", nodes, s.Node(3))
			}
		})
	}
}
