package placement

import (
	"context"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// A volume is missing a replica if one left the group to be rebuilt (local/rebuild.go) and its
// node was lost before it rejoined. The cluster leader then adds a replica on a healthy node that
// has none. It does so promptly if no member can still be rebuilding the replica, and after
// Config.ReplaceAfter if a member that may be rebuilding it is unreachable. A node that returns
// too late finds that it was replaced, and removes its data. A wrong decision costs at most an
// unnecessary copy, because a volume that has its full number of replicas again gets no more.
const (
	// askEvery is how often the nodes are asked whether they are rebuilding the replica.
	askEvery = time.Second
	// rebuildGrace is how long no node must have been rebuilding it. A node that has just started does
	// not know of its own rebuild yet.
	rebuildGrace = 5 * time.Second
)

// missingReplica is the cluster leader's state for a volume that is missing a replica.
type missingReplica struct {
	looked time.Duration // time of the last check, by the node's clock
	since  time.Duration // no node has been rebuilding the replica since this time
	told   string        // the advice that was logged last
}

// repairUnderReplicatedVolumes restores the replica count of under-replicated volumes. It runs on the cluster leader.
func (p *Planner) repairUnderReplicatedVolumes(ctx context.Context, s cluster.State) {
	now := p.Clock()
	lacking := map[volume.ID]*missingReplica{}
	var due []*cluster.Volume
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if !v.UnderReplicated() || len(v.Leaving) > 0 {
			continue
		}
		l := p.missingReplicas[v.ID]
		if l == nil {
			l = &missingReplica{looked: now - askEvery, since: now}
		}
		lacking[v.ID] = l
		if now-l.looked >= askEvery {
			l.looked = now
			due = append(due, v)
		}
	}
	p.missingReplicas = lacking
	if len(due) == 0 {
		return
	}
	fresh := p.Peers.Gather(ctx)
	for _, v := range due {
		p.repairUnderReplicatedVolume(ctx, s, v, fresh)
	}
}

func (p *Planner) repairUnderReplicatedVolume(ctx context.Context, s cluster.State, v *cluster.Volume, fresh map[uint64]status.Report) {
	l, now := p.missingReplicas[v.ID], p.Clock()
	busy, away := p.rebuildActivity(s, v, fresh)
	if busy {
		l.since, l.told = now, ""
		return
	}
	if now-l.since < rebuildGrace {
		return
	}
	for _, id := range away {
		if since, noted := p.away[place{node: id}]; !noted || p.ReplaceAfter <= 0 || now-since < p.ReplaceAfter {
			p.logMissingReplica(v, l, "start node "+strings.Join(p.Cluster.NodeNames(away), ", ")+
				", which is unreachable and may be rebuilding it, or rebuild it on another node: trinas volume rebuild "+v.Name+" NODE")
			return
		}
	}
	if _, err := p.sizeOf(v.ID); err != nil {
		p.logMissingReplica(v, l, "start the nodes that have its other replicas")
		return
	}
	fit := p.eligibleNodes(s, v)
	if len(fit) == 0 {
		p.logMissingReplica(v, l, "join another node, which then gets it (trinas token): every healthy node with enough space already has a replica")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	errno, err := p.resize(ctx, v, append(slices.Clone(v.Replicas), fit[0]))
	if err != nil || errno != volume.OK {
		p.Log.Debug("cannot give a volume the replica that it lacks; retrying", "volume", v.Name, "errno", errno, "err", err)
		return
	}
	p.Log.Info("a missing replica is being created on another node", "event", "replica-added", "volume", v.Name, "to", p.Cluster.NodeName(fit[0]))
}

// rebuildActivity checks whether a rebuild of the missing replica of v may be in progress. busy is true if a
// member is rebuilding it, or is connected but has not answered and so may be. away lists the
// unreachable members that once held a replica of v.
func (p *Planner) rebuildActivity(s cluster.State, v *cluster.Volume, fresh map[uint64]status.Report) (busy bool, away []uint64) {
	for _, m := range s.Joined() {
		if slices.Contains(v.Replicas, m.ID) || m.Witness {
			continue
		}
		if m.ID == p.Self {
			busy = busy || p.Supervisor.IsRebuilding(v.ID)
			continue
		}
		r, answered := fresh[m.ID]
		_, failed := r.Failed[v.ID]
		switch kept := slices.Contains(v.Founders, m.ID) || slices.Contains(v.Joined, m.ID); {
		case failed || p.Net.Connected(m.ID) && !answered:
			busy = true
		case !answered && kept:
			away = append(away, m.ID)
		}
	}
	return busy, away
}

// eligibleNodes returns the candidates that are healthy enough for an additional replica of v, best first.
func (p *Planner) eligibleNodes(s cluster.State, v *cluster.Volume) []uint64 {
	return slices.DeleteFunc(p.candidates(s, v, 0), func(id uint64) bool {
		health, _ := p.Health(s.Node(id))
		return health == status.Unfit
	})
}

// logMissingReplica logs that a volume is missing a replica, once each time the advice in next changes. If
// ReplaceAfter is 0, nothing happens automatically while a node that may be rebuilding the replica
// is unreachable. The log line (replica-missing) then gives the command to run.
func (p *Planner) logMissingReplica(v *cluster.Volume, l *missingReplica, next string) {
	if l.told == next {
		return
	}
	l.told = next
	p.Log.Warn("a volume lacks a replica", "event", "replica-missing", "volume", v.Name,
		"replicas", strings.Join(p.Cluster.NodeNames(v.Replicas), ","), "next", next)
}
