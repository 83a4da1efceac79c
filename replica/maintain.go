package replica

import (
	"context"
	"time"

	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/slowlog"
)

// maintain runs the node's periodic housekeeping.
func (n *Node) maintain() {
	ctx := n.env.Context()
	t := time.NewTicker(env.MaintainEvery)
	defer t.Stop()
	swept := false
	for {
		select {
		case <-t.C:
		case <-n.env.Closing():
			return
		}
		n.watchFreeSpace()
		swept = swept || n.sweep(ctx)
		n.admitMembers(ctx)
		n.addresses.Propose(ctx)
		n.checkOneWayLinks(ctx)
		n.noteAway()
		n.peers.PingIdle(ctx)
		n.noteQuorumContact()
		n.stepSurvival(ctx)
		n.reconcileVolumes(ctx)
		n.stepRebuilds(ctx)
		n.spreadPrimaries()
		n.writeBack()
		n.releaseSnapshots(ctx)
		n.collectGarbage(ctx)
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
		n.env.Go(func() {
			defer g.writesBack.Store(false)
			g.WriteBack(writebackTime)
		})
	}
}

// gcInterval is how often a leader checks for space to reclaim from snapshots. An obstacle, such
// as blocks that have not been compared yet, may persist for a long time.
const gcInterval = 5 * time.Second

// collectGarbage starts garbage collection, which reclaims that space, on each volume that this node
// leads.
func (n *Node) collectGarbage(ctx context.Context) {
	now := n.opt.Clock()
	for _, g := range n.groupList() {
		due := now-g.lastGC >= gcInterval || n.releases.of(g).isRecent(now)
		if g.Volume == nil || !g.Volume.Layered() || !g.Leads() || !due || !g.gcRunning.CompareAndSwap(false, true) {
			continue
		}
		g.lastGC = now
		n.env.Go(func() {
			defer g.gcRunning.Store(false)
			g.CollectGarbage(ctx)
		})
	}
}

// watchLog checks the speed of the log, and transfers this node's leaderships while it is slow.
func (n *Node) watchLog() {
	now := n.opt.Clock()
	for _, g := range n.groupList() {
		g.ProbeApply(now)
	}
	slow, changed := n.speed.Check(n.wal.InFlight(), now)
	switch {
	case changed && slow:
		n.log.Warn("the log's disk is slow: this node hands over its primaries and takes no new ones; "+
			"check the disk that holds the data directory", "event", "log-slow",
			"path", n.opt.Disk.Path(datadir.LogDir), "slower_than", slowlog.Threshold)
	case changed:
		n.log.Info("the log's disk is fast again", "event", "log-fast", "path", n.opt.Disk.Path(datadir.LogDir))
	}
	if !slow {
		return
	}
	for _, g := range n.groupList() {
		g.Yield(g.Fast)
	}
}

// noteQuorumContact records which groups have a primary.
func (n *Node) noteQuorumContact() {
	var led, lost []uint64
	for _, g := range n.groupList() {
		if g.Leader() != 0 {
			led = append(led, g.ID)
		} else {
			lost = append(lost, g.ID)
		}
	}
	n.lastQuorum.Note(led, lost)
}
