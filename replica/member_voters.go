package replica

import (
	"context"
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
)

// admitMembers is the cluster leader's duty: nodes that were admitted become learners of the
// cluster group; when they have caught up they have arrived, and become voters. Those that do not
// arrive in time are dropped, and those that are no members any more leave the group. One step at a time.
func (n *Node) admitMembers(ctx context.Context) {
	g := n.group(cluster.Group)
	if g == nil || !g.Leads() {
		return
	}
	st, _ := g.Status()
	if !st.Leads {
		return
	}
	step, m := nextStep(n.cluster.State(), &st, time.Now(), func(id uint64) bool { return id == n.id || n.net.Connected(id) })
	var err error
	switch step {
	case stepLearn:
		err = g.ChangeMember(group.AddLearner, m.ID)
	case stepVote:
		err = g.ChangeMember(group.AddVoter, m.ID)
	case stepForget:
		if m.ID == n.id {
			ctx, cancel := context.WithTimeout(ctx, commandTimeout)
			defer cancel()
			_ = g.HandOver(ctx, 0) // whoever leads then forgets this node
			return
		}
		err = g.ChangeMember(group.RemoveMember, m.ID)
	case stepSeat:
		n.noteArrival(ctx, cluster.SeatNode, m)
	case stepDrop:
		n.noteArrival(ctx, cluster.DropNode, m)
	}
	if err != nil {
		n.log.Warn("cannot change the cluster's membership", "event", "membership-refused", "peer", m.Name, "err", err)
	}
}

// commandTimeout bounds how long the housekeeping waits for the cluster to note an arrival.
const commandTimeout = 2 * time.Second

// noteArrival notes that a pending node has arrived, or has not in time. A failure is tried again.
func (n *Node) noteArrival(ctx context.Context, do string, m cluster.Member) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if _, _, err := n.command(ctx, cluster.Command{Do: do, Node: &m}); err != nil {
		n.log.Debug("cannot note a node's arrival; retrying", "name", m.Name, "err", err)
		return
	}
	if do == cluster.DropNode {
		n.log.Warn("a node that was admitted has not arrived in time: it has to join again, with a new token",
			"event", "node-late", "peer", m.Name, "address", m.Address)
		return
	}
	n.log.Info("node joined", "event", "node-joined", "peer", m.Name, "address", m.Address)
}

// memberStep is what the leader does next about the cluster's membership.
type memberStep int

const (
	stepNone   memberStep = iota
	stepForget            // take who is no member out of the group
	stepLearn             // make a node a learner
	stepSeat              // note that a pending node has arrived
	stepVote              // make a node a voter
	stepDrop              // drop a node that has not arrived in time
)

// nextStep chooses it.
func nextStep(s cluster.State, st *group.Status, now time.Time, connected func(uint64) bool) (memberStep, cluster.Member) {
	for _, id := range slices.Sorted(maps.Keys(st.Members)) { // voters and learners
		// A witness stays while there would be no majority without it.
		away := slices.DeleteFunc(slices.Clone(st.Voters), connected)
		needed := s.IsWitness(id) && st.Votes(id) && connected(id) && 2*len(away) >= len(st.Voters)-1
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
		case pr.Synced < st.Commit: // still catching up, or not there: look at the next
		case m.Pending != 0:
			return stepSeat, m
		case !m.Witness || len(st.Keepers)%2 == 0 && !m.Leaving && !pr.Silent:
			return stepVote, m
		}
	}
	// Beside an odd number a witness only makes the majority larger. But its vote may be needed while one of those is off, or leaves.
	unsure := func(id uint64) bool { return !st.Members[id].UpToDate || !connected(id) || s.Node(id).Leaving }
	if w := s.Witness(); w != nil && st.Votes(w.ID) && len(st.Keepers)%2 == 1 && !slices.ContainsFunc(st.Keepers, unsure) {
		return stepLearn, *w
	}
	return stepNone, cluster.Member{}
}

// followPeers makes connections and sessions what the cluster's state says.
func (n *Node) followPeers() {
	members := n.otherMembers()
	n.noteWitnesses(members)
	peers := map[uint64]string{}
	for _, m := range members {
		peers[m.ID], _ = n.addresses.where(m)
	}
	n.net.SetPeers(peers)
	for _, m := range members {
		_, more := n.addresses.where(m)
		n.net.AlsoAt(m.ID, more)
	}
	n.sessions.follow(peers, n.opt.Clock())
	n.followLinks(peers)
}

// PeerAddresses are the other nodes' addresses, "host:port".
func (n *Node) PeerAddresses() []string { return slices.Collect(maps.Values(n.peers())) }

// peers are the other nodes' addresses.
func (n *Node) peers() map[uint64]string {
	out := map[uint64]string{}
	for _, m := range n.otherMembers() {
		out[m.ID], _ = n.addresses.where(m)
	}
	return out
}

// otherMembers are the other nodes as the cluster knows them, or, until this node has heard
// from it, as they were when it joined. And those of nodes that have joined since, as far as others have told: one of them may
// lead, and nobody else would tell this node what it lacks.
func (n *Node) otherMembers() []cluster.Member {
	s := n.cluster.State()
	members := s.Nodes
	if len(members) == 0 {
		members = n.identity.Peers
	}
	n.peerReports.mu.Lock()
	for _, r := range n.peerReports.by {
		for _, m := range r.Members {
			if s.IsAhead(m.ID) {
				members = append(slices.Clone(members), m)
			}
		}
	}
	n.peerReports.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(members), func(m cluster.Member) bool { return m.ID == n.id || m.Lost != 0 })
}
