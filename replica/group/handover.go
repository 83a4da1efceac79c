package group

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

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
// leader, or when ctx ends. The leader first gives up its lease for the rest of the term, because
// from then on the target may win an election at any moment. If to is 0, HandOver chooses the
// target (see chooseTransferTarget). A target that cannot take over immediately is refused with ErrRefused and
// the reason.
func (g *Group) HandOver(ctx context.Context, to uint64) error {
	for {
		v := g.view.Load()
		if v.Leader != g.self || g.alone() {
			return nil
		}
		if err := g.startHandOver(ctx, v, to); err != nil {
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

// startHandOver asks Raft to transfer leadership, unless a transfer is in progress. It returns
// immediately when the view v ends.
func (g *Group) startHandOver(ctx context.Context, v *View, to uint64) error {
	started := make(chan error, 1)
	g.post(event{call: func() {
		if !g.Leads() || g.raft.Status().LeadTransferee != 0 {
			started <- nil
			return
		}
		if err := g.cannotLead(to); err != nil {
			started <- fmt.Errorf("%w: %w", ErrRefused, err)
			return
		}
		target := to
		if target == 0 {
			target = g.chooseTransferTarget(g.Fast)
		}
		if target == 0 {
			target = g.chooseTransferTarget(func(uint64) bool { return true })
		}
		if target == 0 {
			started <- fmt.Errorf("hand over %s: no other replica is in sync; wait until one is UpToDate", g.Name)
			return
		}
		g.lease.giveUp(g.view.Load(), g.opt.Clock())
		g.raft.TransferLeader(target)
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
		ready[id] = id == g.self || g.alive(id, now) && !g.member(id).leadership.slowLog && !g.linkFaulty(id)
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
			g.send(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: proto.Uint64(g.self), To: proto.Uint64(id),
				Term: proto.Uint64(g.raft.BasicStatus().GetTerm())})
		}
	}
}

// cannotLead returns the reason why a leadership transfer to a member would not last or would block
// writes, or nil if there is none. Raft accepts no proposals during a transfer until the target has
// the whole log. Only the owner of the Raft loop may call it.
func (g *Group) cannotLead(id uint64) error {
	if id == 0 || id == g.self {
		return nil
	}
	pr, member := g.progress()[id]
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
	case g.linkFaulty(id) || g.worseLinked(id):
		return errors.New("its network links are faulty, or were a moment ago")
	}
	return nil
}

// alone reports whether this member is the only voter. There is then no member to transfer
// leadership to, and none that would wait for this one.
func (g *Group) alone() bool {
	st, ok := g.raftStatus()
	return ok && len(st.Config.Voters.IDs()) == 1
}

// closeEntries is the number of entries by which a member may trail the most advanced follower and
// still be chosen as the new leader. The missing entries arrive during the transfer.
const closeEntries = 64

// applyLagScore outweighs any load score, because a leader that replays its log serves nothing.
const applyLagScore = 1000

// chooseTransferTarget chooses the target of a leadership transfer among the other voters that fit accepts. A
// candidate must be connected and replicating, and must have synced nearly as much as the most
// advanced candidate (closeEntries). Among those, one that lags in applying comes last. Otherwise the
// lowest load score wins, in which a slow port outweighs a busy node, and then the highest synced index. It returns 0 if there is no candidate.
// Only the owner of the Raft loop may call it.
func (g *Group) chooseTransferTarget(fit func(id uint64) bool) (best uint64) {
	st := g.raft.Status()
	var able []uint64
	most := uint64(0)
	for id, pr := range st.Progress {
		if id == g.self || pr.IsLearner || g.host.IsWitness(id) {
			continue
		}
		if pr.State == tracker.StateReplicate && g.net.Connected(id) && !g.hasLostState(id) && fit(id) {
			able = append(able, id)
			most = max(most, pr.Match)
		}
	}
	slices.Sort(able)
	least := math.MaxInt
	for _, id := range able {
		match := st.Progress[id].Match
		if match+closeEntries < most {
			continue
		}
		score := g.loadScore(id)
		if g.member(id).leadership.applyLags {
			score += applyLagScore
		}
		if g.hasSlowerPort(id) {
			score += fitScore + 1
		}
		if score < least || score == least && match > st.Progress[best].Match {
			best, least = id, score
		}
	}
	return best
}

// Fast reports whether a member has reported that its log is not slow, and the link to it is
// healthy. Unless this member's disk is stalled, it must also reach as many voters (see links.go).
// Only the owner of the Raft loop may call it.
func (g *Group) Fast(id uint64) bool {
	reported := g.member(id).leadership
	return reported.logReported && !reported.slowLog && !g.linkFaulty(id) &&
		(!g.reachesFewer(id) || g.opt.DiskHealth.IsStalled())
}

// Yield transfers leadership to the best member that fit accepts. If there is none, this member
// stays the leader.
func (g *Group) Yield(fit func(node uint64) bool) {
	if g.view.Load().Leader != g.self {
		return
	}
	g.post(event{call: func() { g.yield(fit) }})
}

// yield implements Yield for the owner of the Raft loop. It returns the target of the transfer, or
// 0 if it started none.
func (g *Group) yield(fit func(node uint64) bool) (to uint64) {
	if !g.Leads() || g.raft.Status().LeadTransferee != 0 {
		return 0
	}
	to = g.chooseTransferTarget(fit)
	// Each attempt to transfer to a lagging member would block writes for an election timeout.
	if to == 0 || !g.upToDate(g.progress()[to].Match, g.earlyApply.committed) {
		return 0
	}
	g.lease.giveUp(g.view.Load(), g.opt.Clock())
	g.raft.TransferLeader(to)
	return to
}

// HasFreeSpace reports whether a member has reported enough free space and is Fast: its log is not
// slow and its link is good. Raft loop owner only.
func (g *Group) HasFreeSpace(node uint64) bool {
	return g.Fast(node) && g.space.isAmple(g.space.reported[node])
}

// Writable reports whether a member has a fast log, a healthy link and space for overwrites. A
// leader without space for overwrites uses it instead of HasFreeSpace to choose a successor. Raft
// loop owner only.
func (g *Group) Writable(node uint64) bool {
	r := g.space.reported[node]
	return g.Fast(node) && r&(HoldsBack|NoWrites) == HoldsBack
}
