package replica

import (
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// slowWitness is the latency of a synced write at which a witness is reported as slow. A failover
// needs several such writes in a row.
const slowWitness = 500 * time.Millisecond

// ownProblems returns the problems that only this node can see, for its report. High load is not
// among them, because a busy node is not a broken one.
func (n *Node) ownProblems() (l status.Problems) {
	name := n.identity.Name
	self := status.OnNodes(name)
	l.AddAll(n.damageProblems()...)
	l.AddAll(n.lostTailProblems()...)
	if n.speed.IsSlow() {
		l.Add(Warning, "log-slow", self, "check the disk under its data directory (trinas load, smartctl)", "the disk of the log on %s is slow", name)
	}
	if lack := n.dataDirSpace().Shortage(); lack != "" {
		l.Add(Warning, "node-full", self, "free space on that node", "%s accepts no new data: %s", name, lack)
	}
	if n.space.TablesAreFull() {
		l.Add(Warning, "metadata-full", self, "delete snapshots, or raise memory.tables on that node",
			"the volumes' metadata on %s has reached its memory limit of %s, so it refuses snapshots and clones", name, text.Bytes(uint64(n.opt.TableBytes)))
	}
	if jump := n.peers.RecentJump(); jump != 0 {
		l.Add(Warning, "clock-jump", self, "check the time and its synchronization on that node; this warning ends after 15 minutes",
			"the clock of %s has jumped: %s", name, status.ClockText(jump))
	}
	if n.incarnations.HasLoss() {
		l.Add(Warning, "node-restored", self, "keep the other nodes running until it has caught up", "%s has a new disk or was restored from a backup, and has no vote yet", name)
	}
	if err := n.stateDir.Failure(); err != nil {
		l.Add(Warning, "state-dir-failed", self, "check the free space and the disk under state_dir on that node",
			"the guests on %s may hang if its data disk fails, because it cannot update the copy of its identity: %v", name, err)
	}
	if n.IsWitness() {
		if err := n.witness.Failure(); err != nil {
			l.Add(Warning, status.CheckWitnessFailed, self, "repair its disk", "the witness %s cannot store its votes: %v", name, err)
		} else if took := n.witness.SaveTime(); took >= slowWitness {
			l.Add(Warning, "witness-slow", self, "move its data directory to a faster disk",
				"the witness %s takes %s for a synced write, and a failover takes several times as long", name, took.Round(100*time.Millisecond))
		}
	}
	for _, g := range n.replicas.List() {
		if why := g.ResyncStuck(); why != "" {
			l.Add(Warning, "resync-stuck", n.replicaObject(g.ID), "check the network, the disk and the free space on that node; raise log.limit",
				"the resync of volume %s on %s is stuck: %s", g.Name, name, why)
		}
	}
	for _, id := range n.peers.IDs() {
		l.AddLinks(name, n.cluster.NodeName(id), n.links.Links(id))
	}
	l.AddAll(n.hostReport.Load().Problems...)
	return l
}

// replicaObject returns this node's replica of a group as the object of a problem.
func (n *Node) replicaObject(id uint64) ProblemObject {
	if id == cluster.Group {
		return ProblemObject{Nodes: n.identity.Name, Cluster: true}
	}
	return ProblemObject{Nodes: n.identity.Name, Volume: n.cluster.VolumeName(volume.ID(id))}
}

// noteClusterPrimary keeps n.clusterLed up to date. It is called several times a second.
func (n *Node) noteClusterPrimary(now time.Duration) {
	if n.leaderOf(cluster.Group) != 0 {
		n.clusterLed.Store(int64(now))
	}
}
