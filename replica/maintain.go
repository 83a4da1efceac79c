package replica

import (
	"context"
	"time"

	"trinas/replica/cluster"
)

// maintainEvery is how often a node looks after its log, its space and the cluster's membership.
const maintainEvery = 250 * time.Millisecond

// maintain is the node's housekeeping. One goroutine, so that checkpoints take turns.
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
		n.watchRoom()
		swept = swept || n.sweep(ctx)
		n.admitMembers(ctx)
		n.noteAddresses(ctx)
		n.watchReach(ctx)
		n.noteAway()
		n.pingIdle(ctx)
		n.noteTouched()
		n.stepSurvival(ctx)
		n.reconcileVolumes(ctx)
		n.stepRebuilds(ctx)
		n.writeBack()
		n.giveBack(ctx)
		n.checkpoint(ctx, last)
		n.compactLog(ctx, last)
	}
}

// writebackTime is how long what a guest writes stays in memory before it goes to the disk, about: a block that is written again
// and again goes there once in that time.
const writebackTime = 10 * time.Second

// writeBack begins to write back volumes that were at rest. Little by little, since a disk that is given thousands of blocks at
// once takes twice as long for each synced write of the log meanwhile.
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

// checkpoint makes every group's checkpoint that is due by time. The cluster's own state is small
// and seldom changes: it is written at once, so that Inspect finds the members of today.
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

// logUse is how much of the log's limits is used, on the disk or in memory: 1 is all. On a full disk that is what it has, so that it goes
// on with that.
func (n *Node) logUse() float64 {
	if n.freeSpace().logFull || n.logIsTight() && n.wal.Bytes() > 2*n.opt.SegmentBytes {
		return 1
	}
	return max(float64(n.wal.Bytes())/float64(n.opt.LogBytes), float64(n.wal.IndexBytes())/float64(n.opt.LogIndexBytes))
}

// compactLog keeps the log below its limits. Entries are kept beyond their checkpoint for replicas
// that lag, until the log has half its limit; then the groups that hold the oldest segment drop
// what their checkpoints cover, after a new checkpoint where that is too old. While a replica is
// being brought up to date they wait until the log has its limit.
func (n *Node) compactLog(ctx context.Context, last map[uint64]time.Time) {
	if n.logUse() <= 0.5 {
		return
	}
	for _, id := range n.wal.Oldest() {
		g := n.group(id)
		if g == nil {
			continue // its replica is out of service: the log stays until it is mended or removed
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

// A full disk is left alone after a checkpoint, for which it may have had no room: for a second, since writes may wait for the next one,
// or for a multiple of the time that it took.
const (
	fullCheckpoints     = time.Second
	fullCheckpointShare = 4
)

// giveBackEvery is how often a primary looks for room that snapshots have left behind. What is in the way, such as blocks that nobody has
// compared yet, may stay for long.
const giveBackEvery = 5 * time.Second

// giveBack has each primary give that back.
func (n *Node) giveBack(ctx context.Context) {
	now := n.opt.Clock()
	for _, g := range n.groupList() {
		if g.Volume == nil || !g.Volume.Layered() || !g.Leads() || now-g.gaveBack < giveBackEvery || !g.givesBack.CompareAndSwap(false, true) {
			continue
		}
		g.gaveBack = now
		n.running.Go(func() {
			defer g.givesBack.Store(false)
			g.CollectGarbage(ctx)
		})
	}
}
