package replica

import (
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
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
		all = append(all, condition{status.NodeFull, lack, name + " accepts no new data: " + lack, status.NextFreeInPool})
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
	l.AddAll(n.files.Problems()...)
	l.AddAll(n.incarnations.Problems()...)
	for _, c := range n.ownConditions() {
		l.Add(c.kind, self, c.next, "%s", c.text)
	}
	l.AddAll(slices.Concat(n.space.Problems(), n.peers.Problems(), n.stateDir.Problems(name))...)
	if n.IsWitness() && n.witness.Failure() == nil {
		if took := n.witness.SaveTime(); took >= slowWitness {
			l.Add(status.WitnessSlow, self, "move its data directory to a faster disk",
				"the witness %s takes %s for a synced write, and a failover takes several times as long", name, took.Round(100*time.Millisecond))
		}
	}
	l.AddAll(slices.Concat(n.supervisor.Problems(), n.links.Problems(), n.hostReport.Load().Problems)...)
	return l
}

// noteClusterPrimary keeps n.clusterLed up to date. It is called several times a second.
func (n *Node) noteClusterPrimary(now time.Duration) {
	if n.leaderOf(cluster.Group) != 0 {
		n.clusterLed.Store(int64(now))
	}
}

// ProblemKinds returns the kinds of problem that a node finds. A host report can add others.
func ProblemKinds() []ProblemKind { return status.Kinds() }
