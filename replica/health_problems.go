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

// condition is a problem of this node that also lowers its health, to kind.NodeHealth.
type condition struct {
	kind       status.Kind
	reason     string // for its health
	text, next string // for the problem
}

// ownConditions returns the conditions that hold now.
func (n *Node) ownConditions() (all []condition) {
	name := n.identity.Name
	if n.speed.IsSlow() {
		kind := status.LogSlow
		if !n.speed.Lasts() {
			kind.NodeHealth = Degraded
		}
		all = append(all, condition{kind, "the disk of its log is slow",
			"the disk of the log on " + name + " is slow", "check the disk under its data directory (trinas load, smartctl)"})
	}
	if lack := n.dataDirSpace().Shortage(); lack != "" {
		all = append(all, condition{status.NodeFull, lack, name + " accepts no new data: " + lack, "free space on that node"})
	}
	if n.IsWitness() {
		if err := n.witness.Failure(); err != nil {
			cause := " cannot store its votes: " + err.Error()
			all = append(all, condition{status.WitnessFailed, "it" + cause, "the witness " + name + cause, "repair its disk"})
		}
	}
	if n.incarnations.HasLoss() {
		all = append(all, condition{status.NodeRestored, "it has lost data that it had acknowledged, and has no vote until the others have brought it up to date",
			name + " has a new disk or was restored from a backup, and has no vote yet", "keep the other nodes running until it has caught up"})
	}
	return all
}

// ownProblems returns the problems that only this node can see, for its report. High load is not
// among them, because a busy node is not a broken one.
func (n *Node) ownProblems() (l status.Problems) {
	name := n.identity.Name
	self := status.OnNodes(name)
	l.AddAll(n.damageProblems()...)
	l.AddAll(n.lostTailProblems()...)
	for _, c := range n.ownConditions() {
		l.Add(c.kind, self, c.next, "%s", c.text)
	}
	if n.space.TablesAreFull() {
		l.Add(status.MetadataFull, self, "delete snapshots, or raise memory.tables on that node",
			"the volumes' metadata on %s has reached its memory limit of %s, so it refuses snapshots and clones", name, text.Bytes(uint64(n.opt.TableBytes)))
	}
	if jump := n.peers.RecentJump(); jump != 0 {
		l.Add(status.ClockJump, self, "check the time and its synchronization on that node; this warning ends after 15 minutes",
			"the clock of %s has jumped: %s", name, status.ClockText(jump))
	}
	if err := n.stateDir.Failure(); err != nil {
		l.Add(status.StateDirFailed, self, "check the free space and the disk under state_dir on that node",
			"the guests on %s may hang if its data disk fails, because it cannot update the copy of its identity: %v", name, err)
	}
	if n.IsWitness() && n.witness.Failure() == nil {
		if took := n.witness.SaveTime(); took >= slowWitness {
			l.Add(status.WitnessSlow, self, "move its data directory to a faster disk",
				"the witness %s takes %s for a synced write, and a failover takes several times as long", name, took.Round(100*time.Millisecond))
		}
	}
	for _, g := range n.replicas.List() {
		if why := g.ResyncStuck(); why != "" {
			l.Add(status.ResyncStuck, n.replicaObject(g.ID), "check the network, the disk and the free space on that node; raise log.limit",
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

// ProblemKinds returns the kinds of problem that a node finds. A host report can add others.
func ProblemKinds() []ProblemKind { return status.Kinds() }
