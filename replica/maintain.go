package replica

import (
	"context"
	"time"

	"trinas/replica/cluster"
)

// maintainEvery is how often a node checks its log, its free space and the cluster membership.
const maintainEvery = 250 * time.Millisecond

// maintain runs the node's periodic housekeeping. It is a single goroutine, so that checkpoints run
// one at a time.
func (n *Node) maintain() {
	ctx, cancel := n.whileOpen()
	defer cancel()
	last := map[uint64]time.Time{}
	t := time.NewTicker(maintainEvery)
	defer t.Stop()
	swept := false
	for {
		select {
		case <-t.C:
		case <-n.closing:
			return
		}
		n.watchFreeSpace()
		swept = swept || n.sweep(ctx)
		n.admitMembers(ctx)
		n.noteAddresses(ctx)
		n.checkOneWayLinks(ctx)
		n.noteAway()
		n.pingIdle(ctx)
		n.noteQuorumContact()
		n.stepSurvival(ctx)
		n.reconcileVolumes(ctx)
		n.stepRebuilds(ctx)
		n.writeBack()
		n.collectGarbage(ctx)
		n.checkpoint(ctx, last)
		n.compactLog(ctx, last)
	}
}

// writebackTime is roughly how long a guest's writes stay in memory before they are written back. A
// block that is overwritten repeatedly is written to the disk once in that time.
const writebackTime = 10 * time.Second

// writeBack starts the writeback of each volume that has dirty data and no writeback running. The
// writeback is paced, because a disk that receives thousands of blocks at once takes twice as long
// for each synced log write in the meantime.
func (n *Node) writeBack() {
	for _, g := range n.groupList() {
		if g.Volume == nil || g.Volume.DirtyBytes() == 0 || !g.writesBack.CompareAndSwap(false, true) {
			continue
		}
		n.running.Go(func() {
			defer g.writesBack.Store(false)
			g.WriteBack(writebackTime)
		})
	}
}

// checkpoint writes a checkpoint for every group whose checkpoint is due. The cluster state is
// small and seldom changes, so it is written without delay. Inspect therefore finds the current
// members.
func (n *Node) checkpoint(ctx context.Context, last map[uint64]time.Time) {
	for _, g := range n.groupList() {
		if at, ok := last[g.ID]; !ok {
			last[g.ID] = time.Now()
		} else if g.ID == cluster.Group || time.Since(at) >= n.opt.CheckpointInterval || g.ReplayedMuch() {
			last[g.ID] = time.Now()
			g.Checkpoint(ctx)
		} else {
			g.Flush(ctx)
		}
		if g.Volume != nil && n.opened.Crowded() {
			g.Volume.CloseClean()
		}
	}
}

// logUse returns the used fraction of the log's disk limit or memory limit, whichever is higher; 1
// means that the limit is reached. On a full disk the log's current size counts as its limit, so
// that the log continues within the space it already has.
func (n *Node) logUse() float64 {
	if n.freeSpace().logFull || n.logIsTight() && n.wal.Bytes() > 2*n.opt.SegmentBytes {
		return 1
	}
	return max(float64(n.wal.Bytes())/float64(n.opt.LogBytes), float64(n.wal.IndexBytes())/float64(n.opt.LogIndexBytes))
}

// compactLog keeps the log below its limits. Entries that a checkpoint covers are retained for
// lagging replicas until the log reaches half its limit. The groups with entries in the oldest
// segment then drop the entries that their checkpoints cover. A group whose checkpoint is too old
// writes a new one first. A group that is the source of a resync waits until the log reaches its
// full limit.
func (n *Node) compactLog(ctx context.Context, last map[uint64]time.Time) {
	if n.logUse() <= 0.5 {
		return
	}
	for _, id := range n.wal.Oldest() {
		g := n.group(id)
		if g == nil {
			continue // out of service: the log stays until the replica is repaired or removed
		}
		if n.logUse() <= 1 && !n.freeSpace().logFull && g.IsResyncSource() {
			continue
		}
		if g.Compact() {
			continue
		}
		if began := n.opt.Clock(); n.room().Bytes() >= n.opt.ReserveBytes || began >= g.restUntil {
			last[id] = time.Now()
			g.Checkpoint(ctx)
			now := n.opt.Clock()
			g.restUntil = now + max(fullCheckpoints, fullCheckpointShare*(now-began))
		}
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

// gcInterval is how often a leader checks for space to reclaim from snapshots. An obstacle, such
// as blocks that have not been compared yet, may persist for a long time.
const gcInterval = 5 * time.Second

// collectGarbage starts garbage collection, which reclaims that space, on each volume that this node
// leads.
func (n *Node) collectGarbage(ctx context.Context) {
	now := n.opt.Clock()
	for _, g := range n.groupList() {
		if g.Volume == nil || !g.Volume.Layered() || !g.Leads() || now-g.lastGC < gcInterval || !g.gcRunning.CompareAndSwap(false, true) {
			continue
		}
		g.lastGC = now
		n.running.Go(func() {
			defer g.gcRunning.Store(false)
			g.CollectGarbage(ctx)
		})
	}
}
