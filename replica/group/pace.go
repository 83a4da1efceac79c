package group

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/group/internal/admit"
	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/backlog"
	"trinas/replica/internal/flow"
	"trinas/replica/internal/lead"
)

// The leader paces writes for two reasons. The log may be on a much faster disk than a volume's objects, so each
// member reports its disk's backlog in its heartbeat responses (internal/admit/pace.go). And a follower may fall
// behind with the log itself (internal/traffic).

const (
	// silentBeats is how many heartbeats a follower may miss, and still set the pace of large writes.
	silentBeats = 3
	// pushTime is how long pushes continue after a large write has had to wait. A push delays its write by a
	// round trip, which pays off only if there is a queue.
	pushTime = 2 * time.Second
)

// pacer sets the limits of the admission queue during one leadership. Raft loop owner only.
type pacer struct {
	*traffic.Director
	queue             *admit.Queue
	slowDisk, slowLog traffic.Bottleneck
}

// paceByDisks passes on the reports of the working voters. nodes has their IDs, in the same order.
func (p *pacer) paceByDisks(reports []backlog.Report, nodes []uint64, majority int) {
	var slow uint64
	if p.queue.TakeWaited(admit.Disk) {
		if i := backlog.Bottleneck(reports, majority); i >= 0 {
			slow = nodes[i]
		}
	}
	p.slowDisk.Tick(slow)
	p.queue.SetBacklog(backlog.Slowest(reports, majority))
}

func (p *pacer) paceByLogs(commit uint64, followers []traffic.Follower) {
	limit, slow := p.Tick(commit, followers, p.queue.LargeWritesWaited(pushTime))
	if !p.queue.TakeWaited(admit.Replica) {
		slow = 0
	}
	p.slowLog.Tick(slow)
	p.queue.LimitLargeWrites(limit)
}

// reset ends all limits. It is called when a leadership begins or ends.
func (p *pacer) reset(commit uint64, opt *Options) {
	*p = pacer{Director: traffic.NewDirector(commit, opt.Heartbeat, opt.PortBytesPerSecond), queue: p.queue}
	p.queue.SetBacklog(backlog.Report{})
	p.queue.LimitLargeWrites(0)
}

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

// isSilent reports whether a follower has missed silentBeats heartbeats. An idle group sends too few to tell.
func (g *Group) isSilent(m *member, now time.Duration) bool {
	limit := silentBeats * g.opt.Heartbeat
	return !m.heardWithin(limit, now) && now-g.restedAt >= limit
}

// paceWrites passes the members' latest reports to the pacer. A member that is silent, resyncs
// or has no vote yet slows nobody down. A witness counts as a fast disk, because it can stand in for a
// slow one. Raft loop owner of a leader only.
func (g *Group) paceWrites(v *View, now time.Duration) {
	if g.Volume == nil {
		return
	}
	reports, nodes, voters := make([]backlog.Report, 0, 8), make([]uint64, 0, 8), 0
	followers := make([]traffic.Follower, 0, 8)
	links, _ := g.net.(flow.CongestionReporter)
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if !pr.IsLearner {
			voters++
		}
		if id == g.self {
			reports, nodes = append(reports, g.ownBacklog()), append(nodes, id)
			return
		}
		m, alive, witness := g.members.get(id), g.alive(id, now), g.host.IsWitness(id)
		l := &m.leadership
		if !pr.IsLearner && l.logReported && alive && (pr.State == tracker.StateReplicate || witness) {
			reports, nodes = append(reports, l.backlog), append(nodes, id)
		}
		if !witness {
			impaired := pr.IsLearner || pr.State == tracker.StateSnapshot || l.resyncing || l.slowLog || l.diskStalled ||
				isLinkFaulty(g.host, id) || g.isSilent(m, now)
			followers = append(followers, traffic.Follower{ID: id, Match: pr.Match, Alive: alive, Impaired: impaired,
				KeepsCopies: l.keepsCopies, PortBytesPerSecond: l.portBytesPerSecond, Relays: l.release == lead.Ranks,
				Congested: links != nil && links.Congested(id), OnFallback: g.host.OnFallback(id)})
		}
	})
	g.pacer.paceByDisks(reports, nodes, voters/2+1)
	g.pacer.paceByLogs(g.earlyApply.committed, followers)
	v.pipeline.SetRoute(g.pacer.Route(followers, voters))
}
