package survive

import (
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/local"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/status"
)

// A recovery is planned only if a majority really is lost, and then names the fate of each volume.
func TestPlan(t *testing.T) {
	state := parttest.Members(5,
		cluster.Volume{ID: 7, Name: "a", Replicas: []uint64{1, 2, 3}},
		cluster.Volume{ID: 8, Name: "b", Replicas: []uint64{2, 3, 4}},
		cluster.Volume{ID: 9, Name: "c", Replicas: []uint64{3, 4, 5}})
	for name, c := range map[string]struct {
		without string
		prepare func(reports map[uint64]*status.Report)
		refusal string
	}{
		"three are lost":             {"n3 n4 n5", nil, ""},
		"this node":                  {"n1", nil, "is this node"},
		"a node that answers":        {"n2 n3 n4 n5", nil, "answers, so it is not lost"},
		"a silent node is not named": {"n3 n4", nil, `"n5" does not answer either`},
		"only the link is cut": {"n3 n4 n5", func(r map[uint64]*status.Report) { r[2].Members, r[2].Misses = state.Nodes, []uint64{3, 4} },
			`"n5" is not lost: n2 can reach it`},
		"another node is further": {"n3 n4 n5", func(r map[uint64]*status.Report) { r[2].ClusterTerm = 2 }, "run the same command there first"},
	} {
		t.Run(name, func(t *testing.T) {
			parttest.Run(t, state, func(t *testing.T, n *parttest.Node) {
				maps.DeleteFunc(n.Net.Reports, func(id uint64, _ *status.Report) bool { return id > 2 })
				if c.prepare != nil {
					c.prepare(n.Net.Reports)
				}
				rc := &Recovery{Env: n.Env, Cluster: n.Cluster, Peers: n.Peers, Replicas: &local.Table{}, Net: n.Net,
					LastQuorum: lastquorum.Open(n.Env, n.Cluster, time.Second), ClusterLogEnd: func() (uint64, uint64) { return 1, 100 }}
				plan, err := rc.Survive(t.Context(), strings.Fields(c.without), nil, false)
				parttest.WantError(t, err, c.refusal)
				want := []Outcome{{Volume: "a", Fate: Unhurt}, {Volume: "b", Fate: Elsewhere, Nodes: []string{"n2"}},
					{Volume: "c", Fate: Gone, Nodes: []string{"n3", "n4", "n5"}}}
				if err == nil && (!plan.Forced || !reflect.DeepEqual(plan.Volumes, want)) {
					t.Errorf("the plan is %+v, want the volumes %+v", plan, want)
				}
				if rc.InProgress() || len(n.Proposed) > 0 {
					t.Error("a dry run has begun the recovery")
				}
			})
		})
	}
}
