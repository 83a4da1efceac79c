package placement

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
)

// This file plans moves. It reads only the part of a status that its JSON has, and changes nothing.

// A move must raise the lower free space of its two nodes by both of these shares. So each move lowers
// the sum of the squares of all free spaces, and planning ends.
const (
	leastGainOfVolumePercent = 25 // of the data that it copies
	leastGainOfPoolPercent   = 1  // of the size of the pool that it leaves
)

// RebalanceScope limits a plan. Its zero value evens out all pools.
type RebalanceScope struct {
	Pool string // only the volumes in this pool
	From string // move all replicas off this node, and no others
}

// Move is the planned move of one replica.
type Move struct {
	Volume string `json:"volume"`
	Pool   string `json:"pool"`
	From   string `json:"from"`
	To     string `json:"to"`
	Bytes  uint64 `json:"bytes"`
}

// PlannedSpace is the free space of a node's pool, now and after all moves.
type PlannedSpace struct {
	Pool           string `json:"pool"`
	Node           string `json:"node"`
	FreeBytes      uint64 `json:"free_bytes"`
	FreeAfterBytes uint64 `json:"free_after_bytes"`
}

// Omission names a volume, a node or a pool that a plan has left out.
type Omission struct {
	Volume string `json:"volume,omitempty"`
	Node   string `json:"node,omitempty"`
	Pool   string `json:"pool,omitempty"`
	Reason string `json:"reason"` // a whole sentence, which names the object
}

// RebalancePlan lists moves in the order in which they must be made. Its JSON is an interface for programs.
type RebalancePlan struct {
	Moves   []Move         `json:"moves"`
	Space   []PlannedSpace `json:"space"`
	Omitted []Omission     `json:"omitted"`
}

// PlanRebalance plans the moves that even out the free space of each pool, or that empty a node. It
// returns an error if the scope names no data node or no pool.
func PlanRebalance(st *status.Status, scope RebalanceScope) (RebalancePlan, error) {
	plan := RebalancePlan{Moves: []Move{}, Space: []PlannedSpace{}, Omitted: []Omission{}}
	pools := poolNames(st)
	switch from := nodeNamed(st, scope.From); {
	case scope.From != "" && from.Name == "":
		return plan, fmt.Errorf("no node is named %q (see trinas node list)", scope.From)
	case from.Witness:
		return plan, fmt.Errorf("node %q is a witness, which stores no data: name another node", scope.From)
	case scope.Pool != "" && !slices.Contains(pools, scope.Pool):
		return plan, fmt.Errorf("no pool is named %q (see trinas pool list)", scope.Pool)
	}
	for _, name := range pools {
		if scope.From == "" && scope.Pool != "" && scope.Pool != name {
			continue
		}
		l := newLayout(st, name, scope, &plan)
		if scope.From != "" {
			l.evacuate()
		} else {
			l.evenOut()
		}
		for _, node := range l.nodes {
			now, _ := node.Pool(name)
			plan.Space = append(plan.Space, PlannedSpace{name, node.Name, now.FreeBytes, l.space[node.Name].FreeBytes})
		}
	}
	return plan, nil
}

// CheckMove returns an error unless a planned move is still safe. evacuates says that its plan had
// RebalanceScope.From.
func CheckMove(st *status.Status, m Move, evacuates bool) error {
	i := slices.IndexFunc(st.Volumes, func(v status.VolumeStatus) bool { return v.Name == m.Volume })
	if i < 0 || st.Volumes[i].Pool() != m.Pool || !holds(&st.Volumes[i], m.From) || holds(&st.Volumes[i], m.To) {
		return fmt.Errorf("volume %s was moved or deleted meanwhile", m.Volume)
	}
	v, to, leaving := &st.Volumes[i], nodeNamed(st, m.To), ""
	if evacuates {
		leaving = m.From
	}
	ps, _ := to.Pool(m.Pool)
	return cmp.Or(checkMovable(v, leaving), checkTarget(to, m.Pool, evacuates),
		adviseSpace(checkSpace(ps, m.To, v.UsedBytes, marginFor(st, v.ID, m.From))))
}

// layout is one pool of the cluster, as it will be after the moves that are planned so far.
type layout struct {
	status *status.Status
	pool   string
	scope  RebalanceScope
	plan   *RebalancePlan

	nodes   []status.NodeStatus          // those whose free space is known
	space   map[string]status.PoolStatus // by node
	targets []status.NodeStatus
	volumes []*status.VolumeStatus // those that may move
	holders map[string][]string    // by volume
	busy    bool                   // a move is running, so the free space is about to change
}

func newLayout(st *status.Status, pool string, scope RebalanceScope, plan *RebalancePlan) *layout {
	l := &layout{status: st, pool: pool, scope: scope, plan: plan, space: map[string]status.PoolStatus{}, holders: map[string][]string{}}
	for _, n := range st.Nodes {
		ps, has := n.Pool(pool)
		if n.Witness || !has && (pool != cluster.DefaultPool || n.Joining || n.Lost) {
			continue
		}
		if ps.TotalBytes > 0 {
			l.nodes, l.space[n.Name] = append(l.nodes, n), ps
		}
		if err := checkTarget(n, pool, scope.From != ""); err == nil {
			l.targets = append(l.targets, n)
		} else if n.Name != scope.From {
			l.omit(Omission{Node: n.Name}, err)
		}
	}
	for i := range st.Volumes {
		l.addVolume(st, &st.Volumes[i])
	}
	return l
}

func (l *layout) addVolume(st *status.Status, v *status.VolumeStatus) {
	for _, r := range v.Replicas {
		l.holders[v.Name] = append(l.holders[v.Name], r.Node)
		l.busy = l.busy || r.PoolMove != nil && (r.PoolMove.To == l.pool || cmp.Or(r.Pool, cluster.DefaultPool) == l.pool)
	}
	if v.Pool() != l.pool {
		return
	}
	l.busy = l.busy || len(v.Leaving) > 0
	for _, r := range v.Replicas {
		if ps, has := l.space[r.Node]; has && len(v.Leaving) > 0 && r.State == status.SyncTarget {
			ps.FreeBytes -= min(ps.FreeBytes, v.UsedBytes) // too much by what has arrived, which is the safe side
			l.space[r.Node] = ps
		}
	}
	if l.scope.From != "" && !l.isToLeave(st, v) {
		return
	}
	if err := checkMovable(v, l.scope.From); err != nil {
		l.omit(Omission{Volume: v.Name}, err)
	} else {
		l.volumes = append(l.volumes, v)
	}
}

// isToLeave reports whether a volume has a replica that the scope takes off its node.
func (l *layout) isToLeave(st *status.Status, v *status.VolumeStatus) bool {
	return slices.ContainsFunc(v.Replicas, func(r status.ReplicaStatus) bool {
		in := cmp.Or(r.Pool, cluster.DefaultPool)
		if len(nodeNamed(st, r.Node).PoolList()) == 0 { // it does not report where its replica is
			in = v.Pool()
		}
		return r.Node == l.scope.From && !slices.Contains(v.Leaving, r.Node) && cmp.Or(l.scope.Pool, in) == in
	})
}

func (l *layout) omit(o Omission, why error) {
	o.Pool, o.Reason = l.pool, why.Error()
	l.plan.Omitted = append(l.plan.Omitted, o)
}

// evacuate places the largest volumes first, because they are the hardest to fit.
func (l *layout) evacuate() {
	slices.SortStableFunc(l.volumes, func(a, b *status.VolumeStatus) int { return cmp.Compare(b.UsedBytes, a.UsedBytes) })
	for _, v := range l.volumes {
		if to := l.bestTarget(v); to != "" {
			l.move(v, l.scope.From, to)
			continue
		}
		l.omit(Omission{Volume: v.Name}, fmt.Errorf("no node without a replica of volume %s can take it into pool %s and keep %d %% free: "+
			"free space, or add a node (trinas token)", v.Name, l.pool, l.marginFor(v)))
	}
}

func (l *layout) marginFor(v *status.VolumeStatus) margin {
	if l.scope.From == "" {
		return forMove
	}
	return marginFor(l.status, v.ID, l.scope.From)
}

// evenOut repeats the move that lowers the sum of the squares most, until none is worthwhile.
func (l *layout) evenOut() {
	if l.busy {
		l.omit(Omission{}, fmt.Errorf("the free space of pool %s is changing, because a volume is moving: repeat this when that has ended", l.pool))
		return
	}
	for {
		var best *status.VolumeStatus
		var from, to string
		most := 0.0
		for _, v := range l.volumes {
			target := l.bestTarget(v)
			for _, source := range l.holders[v.Name] {
				if benefit := benefitOf(v.UsedBytes, l.space[source], l.space[target]); benefit > most {
					best, from, to, most = v, source, target, benefit
				}
			}
		}
		if best == nil {
			return
		}
		l.move(best, from, to)
	}
}

// benefitOf returns half of what a move takes off the sum of the squares, or 0 if it gains too little.
func benefitOf(bytes uint64, from, to status.PoolStatus) float64 {
	if from.TotalBytes == 0 || to.FreeBytes <= from.FreeBytes+bytes {
		return 0
	}
	excess := to.FreeBytes - from.FreeBytes - bytes
	if gain := min(bytes, excess); 100*gain < max(bytes*leastGainOfVolumePercent, from.TotalBytes*leastGainOfPoolPercent) {
		return 0
	}
	return float64(bytes) * float64(excess)
}

// bestTarget returns the healthiest node that can take a replica, and of those the emptiest, or "".
func (l *layout) bestTarget(v *status.VolumeStatus) string {
	var best status.NodeStatus
	for _, n := range l.targets {
		ps := l.space[n.Name]
		if slices.Contains(l.holders[v.Name], n.Name) || checkSpace(ps, n.Name, v.UsedBytes, l.marginFor(v)) != nil {
			continue
		}
		if best.Name == "" || cmp.Or(status.Rank(n.Health)-status.Rank(best.Health), cmp.Compare(l.space[best.Name].FreeBytes, ps.FreeBytes)) < 0 {
			best = n
		}
	}
	return best.Name
}

func (l *layout) move(v *status.VolumeStatus, from, to string) {
	l.plan.Moves = append(l.plan.Moves, Move{Volume: v.Name, Pool: l.pool, From: from, To: to, Bytes: v.UsedBytes})
	l.holders[v.Name][slices.Index(l.holders[v.Name], from)] = to
	source, target := l.space[from], l.space[to]
	source.FreeBytes, target.FreeBytes = source.FreeBytes+v.UsedBytes, target.FreeBytes-v.UsedBytes
	l.space[from], l.space[to] = source, target
}

// checkMovable returns an error unless a volume can lose no redundancy by a move. leaving is the node that
// is evacuated, or "". Its replica may be in any state.
func checkMovable(v *status.VolumeStatus, leaving string) error {
	// Moving a replica that is out of service can only help. It also redirects a move that waits for it.
	repairs := slices.ContainsFunc(v.Replicas, func(r status.ReplicaStatus) bool { return r.Node == leaving && r.State != status.UpToDate })
	switch {
	case v.Primary == "":
		return fmt.Errorf("volume %s has no primary: see trinas health", v.Name)
	case v.SizeUnknown:
		return fmt.Errorf("the size of volume %s is unknown: see trinas health", v.Name)
	case len(v.Leaving) > 0 && !repairs:
		return fmt.Errorf("volume %s is moving already: trinas status shows the progress", v.Name)
	case v.Missing > 0:
		return fmt.Errorf("volume %s lacks a replica: see trinas health", v.Name)
	case v.BadBlocks != nil:
		return fmt.Errorf("volume %s has bad blocks: see trinas health", v.Name)
	}
	for _, r := range v.Replicas {
		switch {
		case r.Node == leaving:
		case r.Damaged > 0: // the departing replica may have the only good copy
			return fmt.Errorf("the replica of volume %s on %s is damaged: run trinas verify %[1]s --repair", v.Name, r.Node)
		case r.State != status.UpToDate && !repairs:
			return fmt.Errorf("the replica of volume %s on %s is %s: see trinas health", v.Name, r.Node, r.State)
		case r.PoolMove != nil && !repairs:
			return fmt.Errorf("volume %s is moving to pool %s: trinas status shows the progress", v.Name, r.PoolMove.To)
		}
	}
	return nil
}

// checkTarget returns an error unless a node is fit for another replica in a pool. An evacuation also takes
// a Degraded node, which is better than a missing replica.
func checkTarget(n status.NodeStatus, pool string, evacuates bool) error {
	var why error
	switch ps, has := n.Pool(pool); {
	case !n.Connected:
		why = errors.New("it is unreachable")
	case n.Joining || n.Leaving || n.Lost:
		why = errors.New("it is joining or leaving the cluster")
	case n.Diskless != "":
		why = errors.New("it runs without its data disk")
	case len(n.PoolList()) == 0:
		why = errors.New("it has not reported its free space; upgrade its agent if that is older")
	case !has || ps.Unavailable != "":
		why = fmt.Errorf("its pool %s is unavailable", pool)
	case ps.Slow != "":
		why = fmt.Errorf("the disk of its pool %s %s", pool, ps.Slow)
	case ps.ReadErrors > 0 || n.ReadErrors > 0 || n.Damage != "":
		why = errors.New("it has read errors or damaged files")
	case n.Health == status.Unfit || n.Health == status.Degraded && !evacuates:
		why = fmt.Errorf("it is %s, because %s", n.Health, n.HealthReason)
	default:
		return nil
	}
	return fmt.Errorf("node %s can take no replica: %w", n.Name, why)
}

// poolNames returns the sorted names of the pools that nodes have or that volumes belong in.
func poolNames(st *status.Status) []string {
	names := map[string]bool{cluster.DefaultPool: true}
	for _, n := range st.Nodes {
		for _, ps := range n.PoolList() {
			names[ps.Name] = true
		}
	}
	for i := range st.Volumes {
		names[st.Volumes[i].Pool()] = true
	}
	return slices.Sorted(maps.Keys(names))
}

func holds(v *status.VolumeStatus, node string) bool {
	return slices.ContainsFunc(v.Replicas, func(r status.ReplicaStatus) bool { return r.Node == node })
}

// nodeNamed returns a zero status if there is no such node.
func nodeNamed(st *status.Status, name string) (n status.NodeStatus) {
	if i := slices.IndexFunc(st.Nodes, func(n status.NodeStatus) bool { return n.Name == name }); i >= 0 {
		n = st.Nodes[i]
	}
	return n
}
