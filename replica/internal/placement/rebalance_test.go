package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// clusterOf returns healthy nodes whose default pools of 1000 GiB have that many GiB free.
func clusterOf(freeGiB ...uint64) *status.Status {
	st := &status.Status{}
	for i, free := range freeGiB {
		st.Nodes = append(st.Nodes, status.NodeStatus{Name: fmt.Sprint("n", i+1), Connected: true, Health: status.Healthy,
			Pools: &[]status.PoolStatus{{Name: "default", TotalBytes: 1000 * gib, FreeBytes: free * gib}}})
	}
	return st
}

func addVolume(st *status.Status, name, pool string, usedGiB uint64, nodes ...string) {
	v := status.VolumeStatus{ID: volume.ID(len(st.Volumes) + 2), Name: name, Primary: nodes[0], UsedBytes: usedGiB * gib, Settings: map[string]string{cluster.PoolSetting: pool}}
	for _, node := range nodes {
		v.Replicas = append(v.Replicas, status.ReplicaStatus{Node: node, State: status.UpToDate, Pool: pool})
	}
	st.Volumes = append(st.Volumes, v)
}

func stopNode(st *status.Status, i int) {
	st.Nodes[i].Connected, st.Nodes[i].Pools = false, nil
	for _, v := range st.Volumes {
		for j, r := range v.Replicas {
			if r.Node == st.Nodes[i].Name {
				v.Replicas[j] = status.ReplicaStatus{Node: r.Node, State: status.Outdated}
			}
		}
	}
}

// Goal: each rule decides one case. Volume a, of 200 GiB, is on n1 to n3, and n4 is empty.
func TestPlanRebalance(t *testing.T) {
	n4 := func(st *status.Status) *status.PoolStatus { return &st.Nodes[3].PoolList()[0] }
	for name, c := range map[string]struct {
		change func(*status.Status)
		from   string
		want   string // the moves, or words of an omission or the error
	}{
		"a new node":              {func(*status.Status) {}, "", "a n2>n4"},
		"a small gain":            {func(st *status.Status) { n4(st).FreeBytes = 540 * gib }, "", ""},
		"a tiny volume":           {func(st *status.Status) { st.Volumes[0].UsedBytes = gib }, "", ""},
		"too little is left":      {func(st *status.Status) { n4(st).TotalBytes = 6000 * gib }, "", ""},
		"a degraded node":         {func(st *status.Status) { st.Nodes[3].Health = status.Degraded }, "", "n4 can take no replica: it is Degraded"},
		"read errors":             {func(st *status.Status) { n4(st).ReadErrors = 1 }, "", "read errors"},
		"an older node":           {func(st *status.Status) { st.Nodes[3].Pools = nil }, "", "upgrade its agent"},
		"a running move":          {func(st *status.Status) { st.Volumes[0].Leaving = []string{"n1"} }, "", "pool default is changing"},
		"a node is down":          {func(st *status.Status) { stopNode(st, 2) }, "", "on n3 is Outdated"},
		"evacuation":              {func(st *status.Status) { stopNode(st, 2); st.Nodes[3].Health = status.Degraded }, "n3", "a n3>n4"},
		"the only good copy":      {func(st *status.Status) { stopNode(st, 2); st.Volumes[0].Replicas[0].Damaged = 1 }, "n3", "on n1 is damaged"},
		"a move's target is down": {func(st *status.Status) { stopNode(st, 2); st.Volumes[0].Leaving = []string{"n1"} }, "n3", "a n3>n4"},
		"nowhere to go":           {func(st *status.Status) { n4(st).FreeBytes = 300 * gib }, "n3", "no node without a replica of volume a"},
		"an empty volume":         {func(st *status.Status) { n4(st).FreeBytes, st.Volumes[0].UsedBytes = gib, 0 }, "n3", "a n3>n4"},
		"an unknown node":         {func(*status.Status) {}, "n9", "no node is named"},
	} {
		st := clusterOf(400, 300, 400, 1000)
		addVolume(st, "a", "default", 200, "n1", "n2", "n3")
		c.change(st)
		plan, err := PlanRebalance(st, RebalanceScope{From: c.from})
		var moves []string
		for _, m := range plan.Moves {
			moves = append(moves, m.Volume+" "+m.From+">"+m.To)
		}
		got := strings.Join(moves, ", ")
		if isMove := strings.Contains(c.want, ">"); isMove && got != c.want || !isMove && (got != "" || !strings.Contains(fmt.Sprint(plan.Omitted, err), c.want)) {
			t.Errorf("%s: %q, %v, %v; want %q", name, got, plan.Omitted, err, c.want)
		}
	}
}

func randomCluster(r *rand.Rand) *status.Status {
	st := clusterOf(make([]uint64, 3+r.IntN(5))...)
	having := map[string][]string{}
	for i := range st.Nodes {
		n := &st.Nodes[i]
		*n.Pools = nil
		for _, name := range []string{"default", "hdd"}[:min(2, 1+r.IntN(4))] {
			total := (500 + r.Uint64N(4000)) * gib
			*n.Pools = append(*n.Pools, status.PoolStatus{Name: name, TotalBytes: total, FreeBytes: r.Uint64N(total)})
			having[name] = append(having[name], n.Name)
		}
		if r.IntN(8) == 0 {
			n.Health = []status.Health{status.Degraded, status.Unfit}[r.IntN(2)]
		}
	}
	for i := range r.IntN(20) {
		pool, count := []string{"default", "hdd"}[r.IntN(2)], []int{1, 3, 3, 3, 5}[r.IntN(5)]
		if nodes := having[pool]; len(nodes) >= count {
			r.Shuffle(len(nodes), func(a, b int) { nodes[a], nodes[b] = nodes[b], nodes[a] })
			addVolume(st, fmt.Sprint("v", i), pool, r.Uint64N(600), nodes[:count]...)
		}
	}
	if r.IntN(4) == 0 {
		stopNode(st, r.IntN(len(st.Nodes)))
	}
	return st
}

// makeMove changes a status as a move would, and checks the move by rules of its own.
func makeMove(t *testing.T, st *status.Status, m Move, evacuates bool) {
	v := &st.Volumes[slices.IndexFunc(st.Volumes, func(v status.VolumeStatus) bool { return v.Name == m.Volume })]
	pool := func(node string) *status.PoolStatus {
		pools := nodeNamed(st, node).PoolList()
		if i := slices.IndexFunc(pools, func(p status.PoolStatus) bool { return p.Name == v.Pool() }); i >= 0 {
			return &pools[i]
		}
		return &status.PoolStatus{}
	}
	from, to, health := pool(m.From), pool(m.To), nodeNamed(st, m.To).Health
	keep := to.TotalBytes / 7
	if !nodeNamed(st, m.From).Connected || v.UsedBytes == 0 { // the move restores the redundancy, or takes no space
		keep = 0
	}
	if holds(v, m.To) || to.FreeBytes < v.UsedBytes+keep || to.Name == "" || health == status.Unfit {
		t.Fatalf("%+v: the target has a replica, or is %s with %+v", m, health, to)
	}
	degraded := slices.ContainsFunc(v.Replicas, func(r status.ReplicaStatus) bool { return r.State != status.UpToDate })
	if !evacuates && (health != status.Healthy || degraded || to.FreeBytes-v.UsedBytes <= from.FreeBytes) {
		t.Fatalf("%+v makes things worse: from %+v to %+v, %+v", m, from, to, v.Replicas)
	}
	from.FreeBytes, to.FreeBytes = from.FreeBytes+v.UsedBytes, to.FreeBytes-v.UsedBytes
	i := slices.IndexFunc(v.Replicas, func(r status.ReplicaStatus) bool { return r.Node == m.From })
	v.Replicas[i] = status.ReplicaStatus{Node: m.To, State: status.UpToDate, Pool: m.Pool}
}

// Goal: planning ends, no move lowers the redundancy or the lowest free space, the plan predicts the free
// space, and a run that follows a complete or an interrupted one plans only the rest.
func TestPlanRebalance_Random(t *testing.T) {
	moves := 0
	for _, seed := range seeds.List(t, 300, 3000) {
		r := rand.New(rand.NewPCG(seed, 0))
		st, scope := randomCluster(r), RebalanceScope{}
		if r.IntN(3) == 0 {
			scope.From = st.Nodes[r.IntN(len(st.Nodes))].Name
		}
		plan, err := PlanRebalance(st, scope)
		if moves += len(plan.Moves); err != nil || len(plan.Moves) > 3*len(st.Volumes) {
			t.Fatalf("seed %d: %d moves for %d volumes: %v", seed, len(plan.Moves), len(st.Volumes), err)
		}
		for i, m := range plan.Moves {
			if err := CheckMove(st, m, scope.From != ""); err != nil {
				t.Fatalf("seed %d: %+v: %v", seed, m, err)
			}
			makeMove(t, st, m, scope.From != "")
			if again, _ := PlanRebalance(st, scope); !slices.Equal(again.Moves, plan.Moves[i+1:]) {
				t.Fatalf("seed %d: after %d moves of %v, the plan is %v", seed, i+1, plan.Moves, again.Moves)
			}
		}
		for _, s := range plan.Space {
			if ps, _ := nodeNamed(st, s.Node).Pool(s.Pool); ps.FreeBytes != s.FreeAfterBytes {
				t.Errorf("seed %d: %+v has %d bytes free", seed, s, ps.FreeBytes)
			}
		}
	}
	t.Logf("%d moves", moves)
}

// Goal: the advice names the command only if it would move something, and then for the right replicas.
func TestAdviseMoves(t *testing.T) {
	st := clusterOf(500, 500, 500, 500)
	addVolume(st, "fast", "default", 10, "n1", "n2", "n3")
	addVolume(st, "bulk", "hdd", 10, "n1", "n2", "n3")
	advice := func(replaceAfter time.Duration) string {
		st.Health.Problems = []status.Problem{{Check: "pool-failed", Object: status.Object{Nodes: "n3", Pool: "hdd"}}}
		AdviseMoves(st, replaceAfter)
		return st.Health.Problems[0].Next
	}
	if got := advice(0); got != "" {
		t.Errorf("n4 lacks the pool, and the advice is %q", got)
	}
	*st.Nodes[3].Pools = append(*st.Nodes[3].Pools, status.PoolStatus{Name: "hdd", TotalBytes: 100 * gib, FreeBytes: 90 * gib})
	for after, words := range map[time.Duration]string{0: "if the outage is long", time.Hour: "after 1h"} {
		if got := advice(after); !strings.Contains(got, words) || !strings.HasSuffix(got, "trinas volume rebalance --from n3 --pool hdd --apply") {
			t.Errorf("with replace_after = %s: %q", after, got)
		}
	}
	if plan, _ := PlanRebalance(st, RebalanceScope{From: "n3", Pool: "hdd"}); len(plan.Moves) != 1 || plan.Moves[0].Volume != "bulk" {
		t.Errorf("the command would make the moves %v", plan.Moves)
	}
}
