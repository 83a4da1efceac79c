package replica

import (
	"context"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/checkpoints"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/slowlog"
)

// startMaintenance starts the periodic work of a data node.
func (n *Node) startMaintenance() {
	ticks := 0
	n.env.Every(n.opt.Heartbeat, func(context.Context) { n.tick(ticks); ticks++ })
	n.env.Every(env.MaintainEvery, func(ctx context.Context) {
		n.giveUpFailingDisks()
		n.peers.WatchOwnClock()
		n.membership.Step(ctx)
		n.addresses.Propose(ctx)
		n.oneWayLinks.check(ctx)
		n.peers.PingIdle(ctx)
		n.noteQuorumContact()
		n.recovery.Step(ctx)
		n.placement.Step(ctx)
		n.supervisor.StepRebuilds(ctx)
		n.supervisor.WriteBack()
		n.supervisor.ChooseChecksums(ctx)
		n.expiry.Step(ctx)
		n.supervisor.CollectGarbage(ctx)
	})
	n.pools.Every(env.MaintainEvery, n.supervisor.Tidy)
	n.env.Every(time.Second, n.supervisor.MoveBetweenPools)
	n.expiry.Start()
	n.mutes.StartPruning(func() bool { return n.replicas.Leads(cluster.Group) })
	checkpoints.Start(checkpoints.Config{Env: n.env, Replicas: n.replicas, Pools: n.pools, WAL: n.wal, Space: n.space, Opened: n.opened,
		Interval: n.opt.CheckpointInterval, LogBytes: n.opt.LogBytes, LogIndexBytes: n.opt.LogIndexBytes,
		SegmentBytes: n.opt.SegmentBytes, ReserveBytes: n.opt.ReserveBytes})
}

// tick drives the Raft clock of all groups. The messages that one round produces for one node are
// sent together.
func (n *Node) tick(ticks int) {
	n.watchLog()
	n.wal.RecordEnd()
	now := n.opt.Clock()
	n.peers.NoteConnected()
	n.links.FindFaults()
	n.noteClusterPrimary(now)
	for _, g := range n.replicas.List() {
		g.Tick(now, ticks)
	}
}

// watchLog checks the speed of the log.
func (n *Node) watchLog() {
	now := n.opt.Clock()
	for _, g := range n.replicas.List() {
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
}

// noteQuorumContact records which groups have a primary.
func (n *Node) noteQuorumContact() {
	var led, lost []uint64
	for _, g := range n.replicas.List() {
		if g.Leader() != 0 {
			led = append(led, g.ID)
		} else {
			lost = append(lost, g.ID)
		}
	}
	n.lastQuorum.Note(led, lost)
}
