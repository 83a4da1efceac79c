package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/lead"
	"trinas/replica/internal/remote"
)

var (
	// ErrRefused means that a leadership transfer was not started. In the returned error, its text
	// is followed by a colon and the reason.
	ErrRefused = remote.ErrRefused
	// ErrResyncing is the reason for ErrRefused when the target's replica is resyncing.
	ErrResyncing = remote.ErrResyncing
)

// HandOver transfers leadership to the member to. It returns once this member is no longer the
// leader, or when ctx ends. If to is 0, the ranking chooses the target. A target that cannot take over
// immediately, or would hand the leadership back, is refused with ErrRefused and the reason.
func (g *Group) HandOver(ctx context.Context, to uint64) error {
	return g.HandOverFor(ctx, to, lead.Requested)
}

// HandOverFor is HandOver with the reason for the journal and the status.
func (g *Group) HandOverFor(ctx context.Context, to uint64, why lead.Reason) error {
	for {
		v := g.view.Load()
		if v.Leader != g.self || g.alone() {
			return nil
		}
		if err := g.startHandOver(ctx, v, to, why); err != nil {
			return err
		}
		// The message that tells the target to campaign may be lost. Raft then abandons the
		// transfer after an election timeout, so request it again.
		again := time.NewTimer(g.election)
		select {
		case <-v.ended():
		case <-again.C:
		case <-ctx.Done():
		}
		again.Stop()
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("hand over %s to node %d: %w", g.Name, to, err)
		}
	}
}

// Retire hands over before the host's power goes off, so that a witness can later elect either member with data.
// This member no longer opens the witness position. It also stays, for up to an election timeout, until its successor
// has committed the first entry of its term, which would otherwise need an open position.
func (g *Group) Retire(ctx context.Context) error {
	if !slices.ContainsFunc(g.Voters().All(), g.host.IsWitness) {
		return g.HandOverFor(ctx, 0, lead.NodeStops)
	}
	g.post(event{call: func() { g.witnessTracker.retired = true }})
	if err := g.HandOverFor(ctx, 0, lead.NodeStops); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, g.election)
	defer cancel()
	for {
		committed := make(chan bool, 1)
		g.post(event{call: func() {
			st := g.raft.BasicStatus()
			term, err := g.store.Term(st.GetCommit())
			committed <- err == nil && term == st.GetTerm()
		}})
		select {
		case <-time.After(retirePoll):
		case <-ctx.Done():
			return nil // the successor has stopped too
		}
		if len(committed) > 0 && <-committed {
			return nil
		}
	}
}

// retirePoll is how often Retire checks the commit index.
const retirePoll = 20 * time.Millisecond

// startHandOver asks Raft to transfer leadership, unless a transfer is in progress. It returns
// immediately when the view v ends.
func (g *Group) startHandOver(ctx context.Context, v *View, to uint64, why lead.Reason) error {
	started := make(chan error, 1)
	g.post(event{call: func() {
		if !g.Leads() || g.raft.Status().LeadTransferee != 0 {
			started <- nil
			return
		}
		own, others := g.describeMembers(g.opt.Clock())
		if why == lead.DamagedReplica {
			own.Stalled = true // a disk that returns wrong data is worse than any other fault
		}
		if err := g.cannotLead(to, own, others); err != nil {
			started <- fmt.Errorf("%w: %w", ErrRefused, err)
			return
		}
		target := cmp.Or(to, lead.Successor(others))
		if target == 0 {
			started <- fmt.Errorf("hand over %s: no other replica is in sync; wait until one is UpToDate", g.Name)
			return
		}
		g.transferTo(target, why)
		started <- nil
	}})
	select {
	case err := <-started:
		return err
	case <-v.ended():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// regainElections is how many election timeouts after a failed transfer the leader begins a new term. Until
// then, the caller may try the transfer again.
const regainElections = 5

// regainLease makes the leader stand for election again if a transfer has failed. It has no lease for the rest of
// that term, so each read would need a round trip, possibly for months.
func (g *Group) regainLease(now time.Duration) {
	if !g.lease.gaveUp || now-g.lease.gaveUpAt < regainElections*g.election || g.host.SlowLog() {
		return
	}
	ready := map[uint64]bool{}
	for id := range g.lease.voters.IDs() {
		ready[id] = id == g.self || g.alive(id, now) && !g.members.get(id).leadership.slowLog && !isLinkFaulty(g.host, id)
	}
	if g.lease.voters.VoteResult(ready) == quorum.VoteWon {
		g.Log.Info("a hand-over has failed, and this node stands for election again", "event", "primary-reelected")
		g.endTerm(now)
		g.campaign.eager = true
		g.askForVotes()
	}
}

// endTerm makes this leader step down.
func (g *Group) endTerm(now time.Duration) {
	g.lease.giveUp(g.view.Load(), now)
	g.stepDown()
	// Announce the new term. Entries that are still queued on a slow link would otherwise keep the
	// followers from campaigning. Any message of the new term makes them stale.
	for id := range g.lease.voters.IDs() {
		if id != g.self {
			g.send(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: new(g.self), To: new(id),
				Term: new(g.raft.BasicStatus().GetTerm())})
		}
	}
}

// cannotLead returns the reason why a leadership transfer to a member would not last or would block
// writes, or nil if there is none. Raft accepts no proposals during a transfer until the target has
// the whole log. Only the owner of the Raft loop may call it.
func (g *Group) cannotLead(id uint64, own lead.Member, others []lead.Member) error {
	if id == 0 || id == g.self {
		return nil
	}
	pr, member := progressOf(g.raft)[id]
	follows := pr.State == tracker.StateReplicate
	switch {
	case !g.net.Connected(id):
		return errors.New("it is not connected to the primary")
	case pr.State == tracker.StateSnapshot || !follows && g.source.askedWithin(id, g.opt.Clock(), snapshotQuiet):
		return ErrResyncing
	case !member || pr.IsLearner:
		return errors.New("its replica has no vote yet")
	case !follows || g.hasLostState(id) || !g.upToDate(pr.Match, g.earlyApply.committed):
		return errors.New("its replica is not UpToDate")
	case isLinkFaulty(g.host, id):
		return errors.New(lead.FaultyLinks.Fault())
	}
	for _, m := range others {
		if fault, exists := lead.Obstacle(own, m); exists && m.ID == id {
			return errors.New(fault.Fault())
		}
	}
	return nil
}

// alone reports whether this member is the only voter. There is then no member to transfer
// leadership to, and none that would wait for this one.
func (g *Group) alone() bool {
	st, ok := g.raftStatus()
	return ok && len(st.Config.Voters.IDs()) == 1
}
