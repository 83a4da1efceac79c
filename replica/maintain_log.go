package replica

import (
	"context"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
)

// maintainLog takes checkpoints and compacts the log. It is a single goroutine, so that checkpoints
// run one at a time. It is separate from maintain, because a checkpoint may take many seconds.
func (n *Node) maintainLog() {
	ctx := n.env.Context()
	last := &checkpointTimes{at: map[uint64]time.Time{}, restUntil: map[uint64]time.Duration{}}
	t := time.NewTicker(env.MaintainEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-n.env.Closing():
			return
		}
		n.checkpoint(ctx, last)
		n.compactLog(ctx, last)
	}
}

// checkpoint writes a checkpoint for every group whose checkpoint is due. The cluster state is
// small and seldom changes, so it is written without delay. Inspect therefore finds the current
// members.
func (n *Node) checkpoint(ctx context.Context, last *checkpointTimes) {
	for _, g := range n.replicas.List() {
		if at, ok := last.at[g.ID]; !ok {
			last.at[g.ID] = time.Now()
		} else if g.ID == cluster.Group || time.Since(at) >= n.opt.CheckpointInterval || g.ReplayedMuch() {
			last.at[g.ID] = time.Now()
			g.Checkpoint(ctx)
		} else {
			g.Flush(ctx)
		}
		if g.Volume != nil && n.opened.Crowded() {
			g.Volume.CloseClean()
		}
	}
}

// idleLogBytes is how much log is retained while no replica is known to need it. A new primary can
// then still serve a replica that was slightly behind.
const idleLogBytes = 1 << 30

// compactLog keeps the log within its limits. It drops only the oldest entries, so that the log
// always reaches back equally far:
//
//	all members of a group are up to date   idleLogBytes, but at most half of the limit
//	a member is behind or disconnected      half of the limit
//	a member is resyncing from this node    the whole limit
//
// A group whose checkpoint is too old writes a new one first. On a full disk the log retains as
// little as possible, so that it continues within the space that it already has.
func (n *Node) compactLog(ctx context.Context, last *checkpointTimes) {
	size, limit := n.wal.Bytes(), n.opt.LogBytes
	if index := n.wal.IndexBytes(); index > 0 { // small entries reach the index's limit first
		limit = min(limit, int64(float64(size)*float64(n.opt.LogIndexBytes)/float64(index)))
	}
	full := n.space.LogIsFull()
	tight := full || n.space.LogIsTight() && size > 2*n.opt.SegmentBytes
	if !tight && size <= min(idleLogBytes, limit/2) {
		return
	}
	// Groups that are out of service are not listed. Their log stays until they are repaired or removed.
	for _, g := range n.replicas.List() {
		index := g.LastOutside(min(idleLogBytes, limit/2))
		switch {
		case index == 0 && !tight:
			continue
		case !full && g.IsResyncSource():
			index = g.LastOutside(limit)
		case tight && slices.Contains(n.wal.Oldest(), g.ID):
			if !g.Compact() {
				n.checkpointForLog(ctx, g, last)
			}
			continue
		case index != 0 && g.MayBeNeeded(index):
			index = g.LastOutside(limit / 2)
		}
		if index != 0 && !g.CompactTo(index) {
			n.checkpointForLog(ctx, g, last)
		}
	}
}

// checkpointForLog takes a checkpoint so that the log can be compacted.
func (n *Node) checkpointForLog(ctx context.Context, g *local.Replica, last *checkpointTimes) {
	if began := n.opt.Clock(); n.space.Free().Bytes() >= n.opt.ReserveBytes || began >= last.restUntil[g.ID] {
		last.at[g.ID] = time.Now()
		g.Checkpoint(ctx)
		now := n.opt.Clock()
		last.restUntil[g.ID] = now + max(fullCheckpoints, fullCheckpointShare*(now-began))
	}
}

// On a full disk, compactLog pauses after a checkpoint, which may have failed for lack of space.
// The pause is fullCheckpointShare times the duration of the checkpoint, and at least
// fullCheckpoints. That minimum is only a second, because writes may be waiting for the next
// checkpoint.
const (
	fullCheckpoints     = time.Second
	fullCheckpointShare = 4
)

// checkpointTimes holds times by group.
type checkpointTimes struct {
	at        map[uint64]time.Time     // of the last checkpoint
	restUntil map[uint64]time.Duration // earliest time for the next one on a full disk
}
