package group

import (
	"context"
	"time"

	"trinas/replica/group/internal/admit"
	"trinas/replica/volume"
)

// This file passes a leader's writes through the gates of internal/admit.

const (
	// largeTime is how long large operations may queue in the log. mixedTime applies instead while
	// small writes wait behind them.
	largeTime = 5 * time.Millisecond
	mixedTime = 3 * time.Millisecond
	// largeAlone is the number of consecutive large entries, with no small one between them, after
	// which no guest is assumed to be writing.
	largeAlone = 64
)

// awaitInTurn is like await, and keeps the writes and discards of an image to its share.
func (g *Group) awaitInTurn(op *volume.Op, p *proposal) error {
	if op.Kind != volume.Write && op.Kind != volume.Deallocate {
		return g.await(p)
	}
	admitted := g.shares.Enter(op.File, p.bytes)
	began := time.Now()
	err := g.await(p)
	took := time.Since(began)
	if err != nil {
		took = 0
	}
	g.shares.Leave(admitted, took)
	return err
}

// pendingPunchLimit is how much of an image may wait to be freed by the file system before further
// discards of that image wait too. Otherwise checkpoints would fall behind, and in the end Apply
// would have to do the work.
const pendingPunchLimit = 256 << 20

// awaitReclaiming returns when op may be proposed, or ErrNotSent.
func (g *Group) awaitReclaiming(ctx context.Context, op *volume.Op) error {
	admitted := g.paused.Admit(ctx, op.File)
	switch {
	case !admitted:
	case op.Kind == volume.Write:
		admitted = g.throttle.Admit(ctx, op.File, int64(len(op.Data))+blockBytes)
	case op.Kind == volume.Deallocate:
		for try := 0; g.Volume.PendingPunchBytes(op.File, op.Gen) > pendingPunchLimit; try++ {
			if Backoff(ctx, g.ctx.Done(), nil, min(try, 2)) != nil {
				return ErrNotSent
			}
		}
		admitted = g.throttle.Admit(ctx, op.File, int64(op.Count/volume.ExtentBytes+1)*blockBytes)
	}
	if !admitted {
		return ErrNotSent
	}
	return nil
}

// PauseWrites holds back further changes of an image on this leader, until ResumeWrites, the next
// PauseWrites, or for half a second. An image of 0 holds back none.
func (g *Group) PauseWrites(image volume.FileID) { g.paused.Hold(image) }

// ResumeWrites ends PauseWrites.
func (g *Group) ResumeWrites() { g.PauseWrites(0) }

// noteApplied counts an applied entry for HasSmallWrites.
func (g *Group) noteApplied(entryBytes int) {
	if entryBytes >= admit.LargeBytes {
		g.largeInARow.Add(1)
	} else if g.largeInARow.Load() != 0 {
		g.largeInARow.Store(0)
	}
}

// HasSmallWrites reports whether one of the latest entries was small. Followers know that too.
func (g *Group) HasSmallWrites() bool { return g.largeInARow.Load() < largeAlone }

// largeTarget returns the latency that large operations may have. It allows for that of the disk and
// the network, which is no reason to admit fewer.
func (g *Group) largeTarget() time.Duration {
	if idle := g.shares.IdleLatency(); idle > 0 && g.HasSmallWrites() {
		return mixedTime + 3*idle // an indirect write needs up to three syncs
	}
	// These times grow with the batches, which therefore reach their full size.
	return largeTime + 2*(g.wal.LastWrite()+time.Duration(g.indirectWrites.took.Load()))
}
