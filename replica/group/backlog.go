package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/backlog"
)

// The log may be on a much faster disk than a volume's objects. Each member therefore reports its
// disk's backlog in its heartbeat responses, and the leader paces writes by those reports
// (internal/admit/pace.go).

// ownBacklog returns this member's report. Unapplied entries count too, because Apply itself waits for
// the disk on ZFS, and when it has to read. Raft loop owner only.
func (g *Group) ownBacklog() backlog.Report {
	if g.Volume == nil || g.opt.DiskHealth.IsStalled() { // waiting would not help it
		return backlog.Report{}
	}
	var r backlog.Report
	r.Backlog, r.PerSeek = g.Volume.WritebackBacklog()
	perEntry := g.applySpeed.PerSeek()
	if committed, applied := g.earlyApply.committed, g.applied.get(); committed > applied {
		r.Backlog += time.Duration(committed-applied) * perEntry
	}
	r.PerSeek = max(r.PerSeek, perEntry)
	return r
}

// paceWrites passes the members' latest reports to the admission queue. A member that is silent, resyncs
// or has no vote yet slows nobody down. A witness counts as a fast disk, because it can stand in for a
// slow one. Raft loop owner of a leader only.
func (g *Group) paceWrites(now time.Duration) {
	if g.Volume == nil {
		return
	}
	reports, voters := make([]backlog.Report, 0, 8), 0
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if pr.IsLearner {
			return
		}
		if voters++; id == g.self {
			reports = append(reports, g.ownBacklog())
		} else if m := &g.member(id).leadership; m.logReported && g.alive(id, now) && (pr.State == tracker.StateReplicate || g.host.IsWitness(id)) {
			reports = append(reports, m.backlog)
		}
	})
	g.proposed.queue.SetBacklog(backlog.Slowest(reports, voters/2+1))
}
