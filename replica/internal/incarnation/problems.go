package incarnation

import (
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Problems reports the elections that wait because this node's log has lost its tail, and the
// writes that may be lost with it (group/losttail.go).
func (t *Tracker) Problems() (l status.Problems) {
	for _, g := range t.Replicas.List() {
		wait := g.ElectionWait()
		if wait == nil {
			continue
		}
		var names []string
		for _, id := range wait.Members {
			names = append(names, t.Cluster.NodeName(id))
		}
		awaited := text.List(names, "and")
		l.Add(status.ElectionWaits, status.OnReplica(t.Cluster, t.Name, g.ID), "start "+awaited+"; otherwise wait, and the others continue without those writes",
			"the election for %s waits for %s: the log on %s has lost writes that may have been acknowledged; at most %s is left",
			t.Cluster.GroupSubject(g.ID), awaited, t.Name, wait.Left.Round(time.Second))
	}
	s, lost := t.Cluster.State(), t.LostWrites()
	for _, id := range slices.Sorted(maps.Keys(lost)) {
		what, next := "the images are not known", "check the file systems and the newest data of the volume's guests"
		switch files := lost[id].Files; {
		case id == cluster.Group:
			what, next = "a command may be undone", "repeat the last change to nodes, volumes or settings if it is missing"
		case s.VolumeByID(volume.ID(id)) == nil:
			continue
		case len(files) > 0:
			var names []string
			for _, f := range files {
				names = append(names, text.Line(string(f)))
			}
			what, next = "they went to "+strings.Join(names, ", "), "check the file systems and the newest data in those images"
		}
		object := status.OnReplica(t.Cluster, t.Name, id)
		object.Time = lost[id].Time.Unix()
		l.Add(status.WritesMaybeLost, object, next+", and that node's disk; this warning ends after 7 days, or with trinas health mute "+status.WritesMaybeLost.Name,
			"the last writes to %s before %s stopped may be lost: %s (noticed %s)",
			t.Cluster.GroupSubject(id), t.Name, what, lost[id].Time.UTC().Format("2006-01-02 15:04 UTC"))
	}
	return l
}
