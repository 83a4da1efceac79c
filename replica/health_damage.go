package replica

import (
	"cmp"
	"fmt"
	"slices"

	"trinas/replica/internal/local"
	"trinas/replica/internal/readback"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file reports the files that are known to be damaged: those that a start needs
// (verify_files.go), and the objects that replicas have lost.

// maxDamageProblems bounds the damaged files that a node reports as problems.
const maxDamageProblems = 8

// knownDamage is a damaged file that is not repaired.
type knownDamage struct {
	readback.Damage
	volume string // "" for a file that all volumes of the node share
}

// publishDamage makes the results of the checks visible. Only fileCheckLoop calls it.
func (n *Node) publishDamage() {
	var all []knownDamage
	for _, d := range n.files.own.unrepaired() {
		all = append(all, knownDamage{Damage: d})
	}
	for g, c := range n.files.replicas {
		for _, d := range c.unrepaired() {
			all = append(all, knownDamage{d, g.Name})
		}
	}
	slices.SortFunc(all, func(a, b knownDamage) int { return cmp.Compare(a.Path, b.Path) })
	n.files.damage.Store(&all)
}

func (n *Node) knownDamage() []knownDamage {
	if all := n.files.damage.Load(); all != nil {
		return *all
	}
	return nil
}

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

// damageText returns this node's NodeStatus.Damage.
func (n *Node) damageText() string {
	switch all := n.knownDamage(); len(all) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("the file %s is damaged", all[0].Path)
	default:
		return fmt.Sprintf("%d files are damaged, among them %s", len(all), all[0].Path)
	}
}

// damageOf returns the NodeStatus.Damage of any node, according to its last report.
func (n *Node) damageOf(node uint64) string {
	if node == n.id {
		return n.damageText()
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
	all := n.knownDamage()
	for _, d := range all[:min(len(all), maxDamageProblems)] {
		anyVolume := "VOLUME"
		if volumes := n.cluster.State().Volumes; len(volumes) > 0 {
			anyVolume = volumes[0].Name
		}
		l.Add(Warning, "file-damaged",
			fmt.Sprintf("run trinas verify %s --repair before that node restarts, and check its disk", cmp.Or(d.volume, anyVolume)),
			"%s needs the file %s at its next start, and it is damaged: %s", n.identity.Name, d.Path, d.Cause)
	}
	for g, lost := range n.lostObjects {
		severity, next := Warning, "check that node's disk; the other replicas supply the data automatically, and trinas verify "+g.Name+" lists what they cannot"
		if !n.hasPeers(volume.ID(g.ID)) {
			severity, next = Critical, "there is no other replica: trinas verify "+g.Name+" lists the files; restore them from a backup, or copy what is left with trinas rescue"
		}
		what := fmt.Sprint(text.Name(g.Volume.Path(lost[0].ID)))
		if len(lost) > 1 {
			what += fmt.Sprintf(" and %d more", len(lost)-1)
		}
		l.Add(severity, "data-lost", next, "the replica of volume %s on %s has lost data or checksums of %s", g.Name, n.identity.Name, what)
	}
	return l
}
