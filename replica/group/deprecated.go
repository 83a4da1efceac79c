package group

import (
	"context"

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

// Deprecated: Use HasFreeSpace.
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
