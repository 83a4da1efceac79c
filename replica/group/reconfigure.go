package group

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/lead"
)

// caughtUpEntries is how many entries a learner may lack and still be promoted to voter. It allows
// for the entries in flight.
const caughtUpEntries = maxInflightMsgs

// reconfigure takes one step towards the configuration whose voters are want. It does nothing
// unless this member is the leader. done reports that the configuration has been reached. waits is
// a node that must catch up before the next step, or 0. Raft loop owner only.
func (g *Group) reconfigure(want []uint64) (waits uint64, done bool) {
	if !g.Leads() {
		return 0, false
	}
	st := g.raft.Status()
	if len(st.Config.Voters[1]) > 0 {
		return 0, false // in a joint configuration, which Raft leaves automatically
	}
	voters := st.Config.Voters[0]
	var missing, extra []uint64
	for _, id := range want {
		if _, ok := voters[id]; !ok {
			missing = append(missing, id)
		}
	}
	for id := range voters {
		if !slices.Contains(want, id) {
			extra = append(extra, id)
		}
	}
	slices.Sort(extra)
	for id := range st.Config.Learners {
		if !slices.Contains(want, id) {
			g.change(RemoveMember, id)
			return 0, false
		}
	}
	for _, id := range missing {
		if _, known := st.Progress[id]; !known {
			g.change(AddLearner, id)
			return 0, false
		}
	}
	for _, id := range missing {
		if pr := st.Progress[id]; pr.State != tracker.StateReplicate || pr.Match+caughtUpEntries < st.GetCommit() {
			return id, false
		}
		if g.host.IsWitness(id) && !g.witnessTracker.readyForFailover(id, 0, g.opt.Clock()) {
			return id, false
		}
	}
	switch {
	case len(missing)+len(extra) == 0:
		return 0, true
	case slices.Contains(extra, g.self):
		// Transfer the leadership before this member is removed, to avoid an election timeout.
		_, others := g.describeMembers(g.opt.Clock())
		if to := lead.Successor(slices.DeleteFunc(others, func(m lead.Member) bool { return !slices.Contains(want, m.ID) })); to != 0 {
			g.transferTo(to, lead.ReplicaMoves)
			return 0, false
		}
		// None of the current voters that stay can take over. The joint change adds the new voters,
		// and this leader then steps down.
	}
	cc := &raftpb.ConfChangeV2{Transition: raftpb.ConfChangeTransitionAuto.Enum()}
	for _, id := range missing {
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(id)})
	}
	for _, id := range extra {
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(id)})
	}
	g.proposeChange(cc)
	return 0, false
}

// memberChange is the kind of a membership change.
type memberChange = raftpb.ConfChangeType

const (
	AddLearner   = raftpb.ConfChangeAddLearnerNode
	AddVoter     = raftpb.ConfChangeAddNode
	RemoveMember = raftpb.ConfChangeRemoveNode
)

// ChangeMember proposes one membership change, and does not wait for its commit. It also returns
// nil if this member is not the leader, or if Raft drops the proposal because another configuration
// change is in flight.
func (g *Group) ChangeMember(kind memberChange, node uint64) (err error) {
	done := make(chan struct{})
	g.post(event{closing: done, call: func() {
		defer close(done)
		if g.Leads() {
			err = g.tryChange(&raftpb.ConfChange{Type: kind.Enum(), NodeId: new(node)})
		}
	}})
	<-done
	return err
}

func (g *Group) tryChange(cc raftpb.ConfChangeI) error {
	if err := g.raft.ProposeConfChange(cc); !errors.Is(err, raft.ErrProposalDropped) {
		return err
	}
	return nil
}

// Reconfigure runs reconfigure in the Raft loop and returns its results.
func (g *Group) Reconfigure(want []uint64) (waits uint64, settled bool) {
	done := make(chan struct{})
	g.post(event{call: func() { waits, settled = g.reconfigure(want); close(done) }, closing: done})
	<-done
	return waits, settled
}

func (g *Group) change(kind memberChange, node uint64) {
	g.proposeChange(&raftpb.ConfChange{Type: kind.Enum(), NodeId: new(node)})
}

// proposeChange proposes a configuration change. Raft drops the proposal while another change is in
// flight; a later call of reconfigure then proposes it again.
func (g *Group) proposeChange(cc raftpb.ConfChangeI) {
	if err := g.tryChange(cc); err != nil {
		g.Log.Warn("cannot change the replicas of a volume", "event", "placement-failed", "err", err)
	}
}
