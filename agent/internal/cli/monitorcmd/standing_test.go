package monitorcmd

import (
	"errors"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/clitest"
	"trinas/replica"
)

// Goal: status offers a forced recovery only if the agent finds no majority. Half of the nodes may be
// down without that, because a witness beside three data nodes has no vote.
func TestLostLine_FollowsHealth(t *testing.T) {
	st := replica.Status{
		Nodes:   []replica.NodeStatus{{Name: "n1", Connected: true}, {Name: "n2", Connected: true}, {Name: "n3"}, {Name: "w", Witness: true}},
		Volumes: []replica.VolumeStatus{{Name: "v"}},
		Health:  replica.ClusterHealth{Verdict: replica.Critical, Problems: []replica.Problem{{Check: "no-primary"}}},
	}
	if line := lostLine(st); line != "" {
		t.Errorf("during an election: %q", line)
	}
	st.Nodes[1].Connected = false
	st.Health.Problems = append(st.Health.Problems, replica.Problem{Check: "no-majority"})
	if line := lostLine(st); !strings.Contains(line, "No majority of the nodes is reachable") {
		t.Errorf("without a majority: %q", line)
	}
}

// Goal: an admin reads what is lost, since when, and what to type next, in each state that lost nodes lead to; scripts get it as an exit status.
func TestStatusText_LostNodes(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	alone := func() control.Status { // two of three are away
		st := clitest.FixedStatus()
		st.Nodes[1].Connected = false
		v := &st.Volumes[0]
		v.Primary, v.Heard = "", at
		for i := range v.Replicas {
			v.Replicas[i] = replica.ReplicaStatus{Node: v.Replicas[i].Node, Role: "secondary", State: replica.Unknown}
		}
		st.Volumes = st.Volumes[:1]
		return st
	}
	cut := alone()
	cut.Nodes[1].ReachedBy = &[]string{"witness"}
	survived := clitest.FixedStatus()
	survived.Cluster.Primary = "pve1"
	survived.Nodes = survived.Nodes[:1]
	survived.Volumes = survived.Volumes[:1]
	survived.Volumes[0].Replicas = survived.Volumes[0].Replicas[:1]
	survived.Volumes[0].Missing = 1
	survived.Cluster.Lost = []replica.LostNode{{Node: "old", At: at.Add(-time.Hour), By: "pve7"}, {Node: "pve2", At: at.Add(-time.Second), By: "pve1"}, {Node: "pve3", At: at, By: "pve1"}}
	removing := clitest.FixedStatus() // just after node survive: the lost node is still listed, and no replica counts as missing yet
	removing.Volumes, removing.Cluster.Lost = removing.Volumes[:1], survived.Cluster.Lost[1:2]
	removing.Nodes[1].Connected, removing.Nodes[1].Lost = false, true
	if line := lostLine(*removing.Status); !strings.Contains(line, "was forced to continue without pve2") {
		t.Errorf("while the lost node is being removed, status says %q", line)
	}
	removing.Cluster.Lost = []replica.LostNode{survived.Cluster.Lost[2], survived.Cluster.Lost[1]}
	if line := lostLine(*removing.Status); !strings.Contains(line, "without pve2, pve3 at") {
		t.Errorf("when pve3 is removed before pve2, status says %q", line)
	}
	split := clitest.FixedStatus()
	split.Volumes = split.Volumes[:1]
	split.Cluster.Split = &replica.Split{Nodes: []string{"pve2", "pve3"}, Since: at}
	well := clitest.FixedStatus()
	well.Volumes = well.Volumes[:1]
	removed := &replica.RemovedError{Node: "pve2", Cluster: "home", Dir: "/var/lib/trinas"}
	removed.At, removed.By, removed.Teller, removed.Lost = at.UnixNano(), "pve1", "pve1", true
	for name, c := range map[string]struct {
		st   control.Status
		exit error
	}{
		"status-alone":    {alone(), notServing},
		"status-link-cut": {cut, notServing},
		"status-survived": {survived, nil},
		"status-split":    {split, notServing},
		"status-removed": {control.Status{Agent: control.About{Version: "1.2.3", State: control.Removed, Removed: removed.What(),
			Next: removed.Next()}}, notServing},
		"status-well": {well, nil},
	} {
		if name != "status-well" {
			clitest.Golden(t, name, StatusText(c.st))
		}
		if got := serves(c.st); !errors.Is(got, c.exit) {
			t.Errorf("%s: exit status %v, want %v", name, got, c.exit)
		}
	}
}
