package group

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// caughtUpEntries is how many entries a learner may lack and still be made a voter: those under way.
const caughtUpEntries = maxInflightMsgs

// reconfigure takes the next step from the group's configuration towards the nodes wanted. Only the
// leader does anything. done reports that nothing is left to do; waits is a node that it waits for, until that has
// caught up. Baton holder only.
func (g *Group) reconfigure(want []uint64) (waits uint64, done bool) {
	if !g.Leads() {
		return 0, false
	}
	st := g.raft.Status()
	if len(st.Config.Voters[1]) > 0 {
		return 0, false // between two configurations; Raft goes on by itself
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
		if g.host.IsWitness(id) && !g.standsBy(id, 0, g.opt.Clock()) {
			return id, false
		}
	}
	switch {
	case len(missing)+len(extra) == 0:
		return 0, true
	case slices.Contains(extra, g.self):
		// Another one leads when this one goes, so that nobody waits for an election.
		to := g.furthest(func(id uint64) bool { return slices.Contains(want, id) && !slices.Contains(missing, id) })
		if to != 0 && st.LeadTransferee == 0 {
			g.lease.giveUp(g.view.Load())
			g.raft.TransferLeader(to)
			return 0, false
		}
		if to != 0 {
			return 0, false
		}
		// Nobody who stays is there yet: the joint change makes some, and this one steps down.
	}
	cc := &raftpb.ConfChangeV2{Transition: raftpb.ConfChangeTransitionAuto.Enum()}
	for _, id := range missing {
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(id)})
	}
	for _, id := range extra {
		cc.Changes = append(cc.Changes, &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(id)})
	}
	g.proposeChange(cc)
	return 0, false
}

// memberChange is what becomes of a member.
type memberChange = raftpb.ConfChangeType

const (
	AddLearner   = raftpb.ConfChangeAddLearnerNode
	AddVoter     = raftpb.ConfChangeAddNode
	RemoveMember = raftpb.ConfChangeRemoveNode
)

// ChangeMember proposes one change, if this member leads. Raft drops it while another one is under way.
func (g *Group) ChangeMember(kind memberChange, node uint64) (err error) {
	done := make(chan struct{})
	g.post(event{closing: done, call: func() {
		defer close(done)
		if g.Leads() {
			err = g.tryChange(&raftpb.ConfChange{Type: kind.Enum(), NodeId: proto.Uint64(node)})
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

// Reconfigure is shape for the node.
func (g *Group) Reconfigure(want []uint64) (waits uint64, settled bool) {
	done := make(chan struct{})
	g.post(event{call: func() { waits, settled = g.reconfigure(want); close(done) }, closing: done})
	<-done
	return waits, settled
}

func (g *Group) change(kind memberChange, node uint64) {
	g.proposeChange(&raftpb.ConfChange{Type: kind.Enum(), NodeId: proto.Uint64(node)})
}

// proposeChange proposes a change of the configuration. Raft drops it while another one is under way:
// the next round proposes it again.
func (g *Group) proposeChange(cc raftpb.ConfChangeI) {
	if err := g.tryChange(cc); err != nil {
		g.Log.Warn("cannot change who keeps a volume", "event", "placement-failed", "err", err)
	}
}
