package group

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/tracker"
)

var (
	// ErrRefused is a hand-over that was not begun. Its text is followed by a colon and the reason.
	ErrRefused = errors.New("the hand-over is refused")
	// ErrResyncing is such a reason.
	ErrResyncing = errors.New("its replica is resyncing")
)

// HandOver gives leadership to another member and returns once somebody else leads, or ctx ends.
// The lease is given up first, for the rest of the term: from then on the receiver may win at any
// moment. to 0 chooses the member (furthest). A member that cannot take over at once is refused with the reason.
func (g *Group) HandOver(ctx context.Context, to uint64) error {
	for {
		v := g.view.Load()
		if v.Leader != g.self || g.alone() {
			return nil
		}
		if err := g.startHandOver(ctx, v, to); err != nil {
			return err
		}
		// The message that tells the receiver to campaign may be lost. Raft then forgets the hand-over
		// after an election time-out, and so it is asked for again.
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

// startHandOver asks Raft for a hand-over, unless one is under way. It returns at once when v ends.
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
			target = g.furthest(g.Fast)
		}
		if target == 0 {
			target = g.furthest(func(uint64) bool { return true })
		}
		if target == 0 {
			started <- fmt.Errorf("hand over %s: no other replica is in sync; wait until one is UpToDate", g.Name)
			return
		}
		g.lease.giveUp(g.view.Load())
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

// cannotLead says why a hand-over to a member would not last, or would block writes: Raft takes none until the member has the whole log. Baton
// holder only.
func (g *Group) cannotLead(id uint64) error {
	if id == 0 || id == g.self {
		return nil
	}
	pr, member := g.progress()[id]
	follows := pr.State == tracker.StateReplicate
	switch {
	case !g.net.Connected(id):
		return errors.New("it is not connected to the primary")
	case pr.State == tracker.StateSnapshot || !follows && g.opt.Clock()-g.source.lastAsked(id) < snapshotQuiet:
		return ErrResyncing
	case !member || pr.IsLearner:
		return errors.New("its replica has no vote yet")
	case !follows || g.hasForgotten(id) || !g.upToDate(pr.Match, g.early.committed):
		return errors.New("its replica is not UpToDate")
	case g.linkFaulty(id) || g.worseLinked(id):
		return errors.New("its network links are faulty, or were a moment ago")
	}
	return nil
}

// alone reports whether this member has nobody to hand over to, and nobody who would wait for it.
func (g *Group) alone() bool {
	st, ok := g.raftStatus()
	return ok && len(st.Config.Voters.IDs()) == 1
}

// closeEntries is how many entries a member may lack against the one that is furthest along, and still be
// handed the leadership in its place: they arrive while it takes over.
const closeEntries = 64

// furthest is the other voter to hand over to, of those that are fit: one that has been heard from lately
// and has synced as good as everything that any of them has; of these the one with the least
// burden, then the one that has synced the most. 0 when there is none. Baton holder only.
func (g *Group) furthest(fit func(id uint64) bool) (best uint64) {
	st := g.raft.Status()
	var able []uint64
	most := uint64(0)
	for id, pr := range st.Progress {
		if id == g.self || pr.IsLearner || g.host.IsWitness(id) {
			continue
		}
		if pr.State == tracker.StateReplicate && g.net.Connected(id) && !g.hasForgotten(id) && fit(id) {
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
		burden := g.host.Burden(id)
		if burden < least || burden == least && match > st.Progress[best].Match {
			best, least = id, burden
		}
	}
	return best
}

// Fast reports whether a member has told that its log is not slow, and the link to it is good. Baton holder only.
func (g *Group) Fast(id uint64) bool {
	slow, told := g.slow[id]
	return told && !slow && !g.linkFaulty(id)
}

// Yield hands the group over to the best member that is fit; without one it goes on.
func (g *Group) Yield(fit func(node uint64) bool) {
	if g.view.Load().Leader != g.self {
		return
	}
	g.post(event{call: func() { g.yield(fit) }})
}

// yield is Yield for the baton holder. It returns the member that is to take over; 0: none.
func (g *Group) yield(fit func(node uint64) bool) (to uint64) {
	if !g.Leads() || g.raft.Status().LeadTransferee != 0 {
		return 0
	}
	to = g.furthest(fit)
	if to == 0 || !g.upToDate(g.progress()[to].Match, g.early.committed) { // each try would block writes for an election timeout
		return 0
	}
	g.lease.giveUp(g.view.Load())
	g.raft.TransferLeader(to)
	return to
}
