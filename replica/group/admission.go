package group

import (
	"context"
	"time"

	"trinas/replica/group/internal/admit"
	"trinas/replica/volume"
)

// This file passes a leader's operations through the admission queue (internal/admit).

const (
	// largeTime is how long large operations may queue in the log. mixedTime applies instead while
	// small writes wait behind them.
	largeTime = 5 * time.Millisecond
	mixedTime = 3 * time.Millisecond
	// largeAlone is the number of consecutive large entries, with no small one between them, after
	// which no guest is assumed to be writing.
	largeAlone = 64
)

// pendingPunchLimit is how much of an image may wait to be freed by the file system before further
// discards of that image wait too. Otherwise checkpoints would fall behind, and in the end Apply
// would have to do the work.
const pendingPunchLimit = 256 << 20

// admit returns a ticket for a client's operation with an entry of that size. It returns ErrNotSent if
// ctx or the leadership ends first.
func (g *Group) admit(ctx context.Context, op *volume.Op, entryBytes int, staged bool) (admit.Ticket, error) {
	r := admit.Request{Image: op.File, Bytes: entryBytes, Staged: staged}
	switch op.Kind {
	case volume.Write:
		r.MergeBytes = int64(len(op.Data)) + blockBytes
		r.Writes, r.Offset, r.End = 1, op.Offset, op.Offset+uint64(len(op.Data))
	case volume.Deallocate:
		r.MergeBytes = int64(op.Count/volume.ExtentBytes+1) * blockBytes
	}
	v, spaceUntil := g.view.Load(), time.Duration(0)
	ticket, err := g.proposed.queue.Enter(ctx, r, func() admit.Reason {
		switch {
		case g.view.Load() != v || g.ctx.Err() != nil:
		case op.Kind == volume.Deallocate && g.Volume.PendingPunchBytes(op.File, op.Gen) > pendingPunchLimit:
			return admit.Discards
		case g.space.mustWait(op, &spaceUntil):
			return admit.Space
		}
		return admit.Admitted
	})
	if err != nil || v.Leader != g.self || g.view.Load() != v || g.ctx.Err() != nil {
		g.proposed.queue.Done(ticket, false)
		return admit.Ticket{}, ErrNotSent
	}
	return ticket, nil
}

// QueuedRequests describes the requests for one file that wait for admission to the log.
type QueuedRequests struct {
	File     volume.FileID
	Reason   string // "log", "share", "merge", "repair", "space", "discards", "disk", "replica" or "snapshot"
	Requests int
	Oldest   time.Duration
}

// Queued returns the requests that wait on this leader, sorted by file.
func (g *Group) Queued() (queued []QueuedRequests) {
	for _, w := range g.proposed.queue.Waits() {
		queued = append(queued, QueuedRequests{w.Image, string(w.Reason), w.Requests, w.Oldest})
	}
	return queued
}

// PauseWrites holds back further changes of an image on this leader, until ResumeWrites, the next
// PauseWrites, or for half a second. An image of 0 holds back none.
func (g *Group) PauseWrites(image volume.FileID) { g.proposed.queue.Pause(image) }

// ResumeWrites ends PauseWrites.
func (g *Group) ResumeWrites() { g.PauseWrites(0) }

// HoldWrites holds back further changes of the images on this leader, until ReleaseWrites with the same
// random id, or for a second. It returns once their earlier changes are applied. It fails if that takes
// longer, if an image has a hold, or if one has recently ended on its own.
func (g *Group) HoldWrites(ctx context.Context, id uint64, images []volume.FileID) error {
	ctx, cancel := context.WithTimeout(ctx, admit.MaxHold)
	defer cancel()
	return g.proposed.queue.Hold(ctx, id, images)
}

// ReleaseWrites ends HoldWrites.
func (g *Group) ReleaseWrites(id uint64) { g.proposed.queue.Release(id) }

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

// ShouldSplit reports whether a large write should be split, so that small ones wait less. One that can be staged stays
// whole: it does not delay them, and only half of its pieces would be in flight to share a sync.
func (g *Group) ShouldSplit(op *volume.Op) bool {
	if !g.HasSmallWrites() || g.Volume == nil {
		return false
	}
	now, afterFirstWrite := g.canStage(op)
	return !now && !afterFirstWrite
}

// largeTarget returns the latency that large operations may have. It allows for that of the disk and
// the network, which is no reason to admit fewer.
func (g *Group) largeTarget() time.Duration {
	flush := g.wal.FlushTime()
	if idle := g.proposed.queue.IdleLatency(); idle > 0 && g.HasSmallWrites() {
		// If the log's disk is the limit, its frames may grow until they spend most of their time on data, and
		// not on the flush.
		return mixedTime + 3*max(idle, min(g.wal.LastWrite(), 3*flush))
	}
	// A write of the log grows with its frames, which therefore reach their full size.
	return largeTime + flush + 2*g.wal.LastWrite()
}
