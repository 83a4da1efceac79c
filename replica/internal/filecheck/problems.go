package filecheck

import (
	"cmp"
	"fmt"

	"trinas/replica/internal/local"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// maxDamageProblems bounds the damaged files that a node reports as problems.
const maxDamageProblems = 8

// lostObjects yields the replicas that have lost objects, with those objects.
func (fc *Checker) lostObjects(yield func(*local.Replica, []volume.LostObject) bool) {
	for _, g := range fc.Replicas.List() {
		if g.Volume == nil {
			continue
		}
		if lost := g.Volume.LostObjects(); len(lost) > 0 && !yield(g, lost) {
			return
		}
	}
}

// VolumesWithLoss returns the volumes whose replica on this node has lost objects.
func (fc *Checker) VolumesWithLoss() (ids []volume.ID) {
	for g := range fc.lostObjects {
		ids = append(ids, volume.ID(g.ID))
	}
	return ids
}

// Problems returns a problem for each damaged file, and for each replica that has lost objects. The verification
// of any volume repairs a file that all volumes share.
func (fc *Checker) Problems() (l status.Problems) {
	all := fc.Known()
	for _, d := range all[:min(len(all), maxDamageProblems)] {
		anyVolume := "VOLUME"
		if volumes := fc.Cluster.State().Volumes; len(volumes) > 0 {
			anyVolume = volumes[0].Name
		}
		l.Add(status.FileDamaged, status.Object{Nodes: fc.Name, File: text.Name(d.Path)},
			fmt.Sprintf("run trinas verify %s --repair before that node restarts, and check its disk", cmp.Or(d.Volume, anyVolume)),
			"%s needs the file %s at its next start, and it is damaged: %s", fc.Name, d.Path, d.Cause)
	}
	for g, lost := range fc.lostObjects {
		kind, next := status.DataLost, "check that node's disk; the other replicas supply the data automatically, and trinas verify "+g.Name+" lists what they cannot"
		if !fc.HasOtherReplica(volume.ID(g.ID)) {
			kind.Severity, next = status.Critical, "there is no other replica: trinas verify "+g.Name+" lists the files; restore them from a backup, or copy what is left with trinas rescue"
		}
		what := fmt.Sprint(text.Name(g.Volume.Path(lost[0].ID)))
		if len(lost) > 1 {
			what += fmt.Sprintf(" and %d more", len(lost)-1)
		}
		l.Add(kind, status.OnReplica(fc.Cluster, fc.Name, g.ID), next, "the replica of volume %s on %s has lost data or checksums of %s", g.Name, fc.Name, what)
	}
	return l
}
