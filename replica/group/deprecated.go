package group

import (
	"context"
	"slices"

	"trinas/replica/internal/lead"
	"trinas/replica/volume"
)

// This file keeps the exported names of earlier releases.

// Deprecated: Use StateMachine.
type Machine = StateMachine

// Deprecated: Use Forward.
func SendOn(ctx context.Context, net Network, primary uint64, vol volume.ID, enc []byte, op *volume.Op, res *volume.Result) (hint uint64, err error) {
	return Forward(ctx, net, primary, vol, enc, op, res)
}

// Deprecated: Use Backoff.
func Pause(ctx context.Context, closing <-chan struct{}, again <-chan struct{}, try int) error {
	return Backoff(ctx, closing, again, try)
}

// Deprecated: Use RateLimiter.
type Pace = RateLimiter

// Deprecated: Use FollowerRead.
func (g *Group) ReadNear(ctx context.Context, op *volume.Op, res *volume.Result) bool {
	return g.FollowerRead(ctx, op, res)
}

// Deprecated: Use RecentWrites.
type Changes = RecentWrites

// Deprecated: Use FreeSpace.
type Room = FreeSpace

// Deprecated: See Yield.
func (g *Group) Roomy(node uint64) bool { return g.HasFreeSpace(node) }

// Deprecated: Use WitnessPosition.
type Mark = WitnessPosition

// Deprecated: Use MarkStateLost.
func (g *Group) Lose(loss uint64) { g.MarkStateLost(loss) }

// Deprecated: Use PeerLostState.
func (g *Group) HearLoss(node uint64, loss uint64) (term uint64, needed bool, handOver bool) {
	return g.PeerLostState(node, loss)
}

// Deprecated: Use SetRejoinTerm.
func (g *Group) MayHear(term uint64, needed bool) { g.SetRejoinTerm(term, needed) }

// Deprecated: Use IsResyncSource.
func (g *Group) Feeds() (yes bool) { return g.IsResyncSource() }

// Deprecated: Use Reconfigure.
func (g *Group) Reshape(want []uint64) (waits uint64, settled bool) { return g.Reconfigure(want) }

// Deprecated: Use CollectGarbage.
func (g *Group) GiveBack(ctx context.Context) { g.CollectGarbage(ctx) }

// Deprecated: Use FreeSpaceFlags.
const RoomFlags = FreeSpaceFlags

// Yield transfers leadership to the best member that fit accepts, if there is one.
//
// Deprecated: The group places its leader automatically. Use HandOver to request a transfer.
func (g *Group) Yield(fit func(node uint64) bool) {
	g.post(event{call: func() {
		_, others := g.describeMembers(g.opt.Clock())
		if to := lead.Successor(slices.DeleteFunc(others, func(m lead.Member) bool { return m.Behind || !fit(m.ID) })); to != 0 {
			g.transferTo(to, lead.Requested)
		}
	}})
}

// Fast is an argument for Yield. It accepts a member with a fast log and good links.
//
// Deprecated: See Yield.
func (g *Group) Fast(id uint64) bool {
	l, reachesFewer := &g.members.get(id).leadership, g.links.reported[id].cost/lead.VoterCost > g.links.cost(id)/lead.VoterCost
	return l.logReported && !l.slowLog && !isLinkFaulty(g.host, id) && (!reachesFewer || g.opt.DiskHealth.IsStalled())
}

// HasFreeSpace is Fast for a member that has more than its reserve.
//
// Deprecated: See Yield.
func (g *Group) HasFreeSpace(node uint64) bool {
	return g.Fast(node) && g.space.isAmple(g.space.reported[node])
}

// Writable is Fast for a member that has space for overwrites.
//
// Deprecated: See Yield.
func (g *Group) Writable(node uint64) bool {
	return g.Fast(node) && g.space.reported[node]&(HoldsBack|NoWrites) == HoldsBack
}

// ShortfallBytes returns how much space must be freed before a write fits, if that is so only because a
// member is absent. Otherwise it returns 0. It is called on the leader.
//
// Deprecated: Use Headroom.
func (g *Group) ShortfallBytes() uint64 {
	if g.SpareBytes() <= largestWriteBytes {
		return 0
	}
	return uint64(max(0, largestWriteBytes+1-g.Headroom().PresentBytes))
}

// Deprecated: Use ShouldSplit, which also considers the write.
func (g *Group) WantsSplitWrites() bool { return g.HasSmallWrites() }
