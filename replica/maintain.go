package replica

import (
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
		n.space.Watch()
		swept = swept || n.supervisor.Sweep(ctx)
		n.membership.Step(ctx)
		n.addresses.Propose(ctx)
		n.checkOneWayLinks(ctx)
		n.peers.PingIdle(ctx)
		n.noteQuorumContact()
		n.recovery.Step(ctx)
		n.placement.Step(ctx)
		n.supervisor.StepRebuilds(ctx)
		n.supervisor.WriteBack()
		n.expiry.Step(ctx)
		n.supervisor.CollectGarbage(ctx, n.expiry.DeletedRecently)
	}
}

// watchLog checks the speed of the log, and transfers this node's leaderships while it is slow.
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
	if !slow {
		return
	}
	for _, g := range n.replicas.List() {
		g.Yield(g.Fast)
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
