package replica

import (
	"cmp"
	"fmt"

	"trinas/replica/internal/local"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file reports the files that are known to be damaged: those that a start needs
// (internal/filecheck), and the objects that replicas have lost.

// maxDamageProblems bounds the damaged files that a node reports as problems.
const maxDamageProblems = 8

// lostObjects yields the replicas that have lost objects, with those objects.
func (n *Node) lostObjects(yield func(*local.Replica, []volume.LostObject) bool) {
	for _, g := range n.replicas.List() {
		if g.Volume == nil {
			continue
		}
		if lost := g.Volume.LostObjects(); len(lost) > 0 && !yield(g, lost) {
			return
		}
	}
}

// volumesWithLoss returns the volumes whose replica on this node has lost objects.
func (n *Node) volumesWithLoss() (ids []volume.ID) {
	for g := range n.lostObjects {
		ids = append(ids, volume.ID(g.ID))
	}
	return ids
}

// damageOf returns the NodeStatus.Damage of any node, according to its last report.
func (n *Node) damageOf(node uint64) string {
	if node == n.id {
		return n.files.Summary()
	}
	r, _ := n.peers.Recent(node)
	return r.Damage
}

// DamagedNodes implements verify.Host.
func (h verifyHost) DamagedNodes() (nodes []uint64) {
	for _, m := range h.cluster.State().Nodes {
		if h.damageOf(m.ID) != "" {
			nodes = append(nodes, m.ID)
		}
	}
	return nodes
}

// damageProblems returns a problem for each damaged file. The verification of any volume repairs a
// file that all volumes share.
func (n *Node) damageProblems() (l status.Problems) {
	all := n.files.Known()
	for _, d := range all[:min(len(all), maxDamageProblems)] {
		anyVolume := "VOLUME"
		if volumes := n.cluster.State().Volumes; len(volumes) > 0 {
			anyVolume = volumes[0].Name
		}
		l.Add(status.FileDamaged, ProblemObject{Nodes: n.identity.Name, File: text.Name(d.Path)},
			fmt.Sprintf("run trinas verify %s --repair before that node restarts, and check its disk", cmp.Or(d.Volume, anyVolume)),
			"%s needs the file %s at its next start, and it is damaged: %s", n.identity.Name, d.Path, d.Cause)
	}
	for g, lost := range n.lostObjects {
		kind, next := status.DataLost, "check that node's disk; the other replicas supply the data automatically, and trinas verify "+g.Name+" lists what they cannot"
		if !n.hasPeers(volume.ID(g.ID)) {
			kind.Severity, next = Critical, "there is no other replica: trinas verify "+g.Name+" lists the files; restore them from a backup, or copy what is left with trinas rescue"
		}
		what := fmt.Sprint(text.Name(g.Volume.Path(lost[0].ID)))
		if len(lost) > 1 {
			what += fmt.Sprintf(" and %d more", len(lost)-1)
		}
		l.Add(kind, n.replicaObject(g.ID), next, "the replica of volume %s on %s has lost data or checksums of %s", g.Name, n.identity.Name, what)
	}
	return l
}
