package membership

import (
	"context"
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/lead"
	"trinas/replica/internal/quorum"
)

// Step performs at most one membership step, and only on the leader of the cluster group.
// An admitted node first becomes a learner. Once it has caught up, it is recorded as arrived (no
// longer pending) and is promoted to voter. A node that does not arrive in time is dropped. Nodes
// that are no longer cluster members are removed from the group.
func (rg *Registry) Step(ctx context.Context) {
	g := rg.Replicas.Get(cluster.Group)
	if g == nil || !g.Leads() {
		return
	}
	st, _ := g.Status()
	if !st.Leads {
		return
	}
	step, m := nextStep(rg.Cluster.State(), &st, time.Now(), func(id uint64) bool { return id == rg.Self || rg.Net.Connected(id) })
	var err error
	switch step {
	case stepLearn:
		err = g.ChangeMember(group.AddLearner, m.ID)
	case stepVote:
		err = g.ChangeMember(group.AddVoter, m.ID)
	case stepForget:
		if m.ID == rg.Self {
			ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
			defer cancel()
			_ = g.HandOverFor(ctx, 0, lead.ReplicaMoves) // the next leader removes this node
			return
		}
		err = g.ChangeMember(group.RemoveMember, m.ID)
	case stepArrive:
		rg.noteArrival(ctx, cluster.CompleteJoin, m)
	case stepDrop:
		rg.noteArrival(ctx, cluster.DropNode, m)
	}
	if err != nil {
		rg.Log.Warn("cannot change the cluster's membership", "event", "membership-refused", "peer", m.Name, "err", err)
	}
}

// noteArrival proposes the command do, which records either that a pending node has arrived or that
// it has not arrived in time. After a failure, a later call of Step retries.
func (rg *Registry) noteArrival(ctx context.Context, do string, m cluster.Member) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	if _, _, err := rg.Cluster.Propose(ctx, cluster.Command{Do: do, Node: &m}); err != nil {
		rg.Log.Debug("cannot note a node's arrival; retrying", "name", m.Name, "err", err)
		return
	}
	if do == cluster.DropNode {
		rg.Log.Warn("a node that was admitted has not finished joining in time: it has to join again, with a new token",
			"event", "node-late", "peer", m.Name, "address", m.Address)
		return
	}
	rg.Log.Info("node joined", "event", "node-joined", "peer", m.Name, "address", m.Address)
}

// memberStep is the leader's next action on the cluster's membership.
type memberStep int

const (
	stepNone   memberStep = iota
	stepForget            // remove a former member from the group
	stepLearn             // make a node a learner
	stepArrive            // record that a pending node has arrived
	stepVote              // make a node a voter
	stepDrop              // drop a node that has not arrived in time
)

// nextStep chooses the next membership step and the member that it applies to.
func nextStep(s cluster.State, st *group.Status, now time.Time, connected func(uint64) bool) (memberStep, cluster.Member) {
	for _, id := range slices.Sorted(maps.Keys(st.Members)) { // voters and learners
		// A leaving witness stays in the group as long as there is no majority without it.
		others := quorum.Without(st.Voters, id)
		up := slices.DeleteFunc(slices.Clone(others), func(id uint64) bool { return !connected(id) })
		needed := s.IsWitness(id) && st.Votes(id) && connected(id) && !quorum.Of(others).HasMajority(up)
		if m := s.Node(id); m == nil || m.Lost != 0 || s.Emptied(id) && !needed {
			return stepForget, cluster.Member{ID: id}
		}
	}
	for _, m := range s.Nodes {
		if st.Votes(m.ID) || m.Lost != 0 || s.Emptied(m.ID) {
			continue
		}
		pr, known := st.Members[m.ID]
		switch {
		case m.Pending != 0 && now.Sub(time.Unix(0, m.Pending)) > cluster.TokenLife && !connected(m.ID):
			return stepDrop, m
		case !known:
			return stepLearn, m
		case pr.Synced < st.Commit: // still catching up, or down: try the next node
		case m.Pending != 0:
			return stepArrive, m
		case !m.Witness || len(st.DataNodes())%2 == 0 && !m.Leaving && !pr.Silent:
			return stepVote, m
		}
	}
	// With an odd number of data voters, a witness only increases the quorum size, so it is demoted
	// to learner. It keeps its vote while one of them is down, behind or leaving, because the vote
	// may be needed then.
	unsure := func(id uint64) bool { return !st.Members[id].UpToDate || !connected(id) || s.Node(id).Leaving }
	if w := s.Witness(); w != nil && st.Votes(w.ID) && len(st.DataNodes())%2 == 1 && !slices.ContainsFunc(st.DataNodes(), unsure) {
		return stepLearn, *w
	}
	return stepNone, cluster.Member{}
}
