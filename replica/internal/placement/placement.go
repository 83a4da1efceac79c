// Package placement decides on which nodes the replicas and the primaries of volumes belong.
//
// The cluster log records which nodes should hold a volume
// (cluster.Volume.Replicas). The volume's leader changes the group's configuration step by step to
// match. New members join as learners. Once all of them have caught up, one joint configuration
// change promotes them to voters and removes the departing members. A departed node keeps its data
// until the leader has recorded in the cluster log that the change is complete
// (cluster.Volume.Leaving). A new leader can repeat any step.
//
// The package must never open or remove a replica: package local follows its decisions. Floor 3.
package placement

import (
	"context"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// Network is the part of the transport that a Planner uses.
type Network interface {
	Connected(to uint64) bool
}

// Supervisor is the part of local.Supervisor that a Planner uses.
type Supervisor interface {
	FailureOf(id volume.ID) error
	IsRebuilding(id volume.ID) bool
	PoolsOfReplicas() map[volume.ID]string
}

// Config holds what a Planner needs from the node.
type Config struct {
	*env.Env
	ReserveBytes uint64 // of each pool
	Cluster      *catalog.Catalog
	Peers        *peers.Table
	Replicas     *local.Table
	Net          Network
	Supervisor   Supervisor

	// ReplaceAfter is how long a node may be unreachable before its replicas move. 0 means never.
	ReplaceAfter time.Duration
	// Status returns the cluster's status from the given reports, and the cached ones.
	Status func(fresh map[uint64]status.Report) status.Status
	// Health returns the health of any member, and the reason for it.
	Health func(*cluster.Member) (status.Health, string)
	// LoadScore rates any node for new work; lower is better.
	LoadScore func(node uint64) int
	// Pools returns this node's pools.
	Pools func() []status.PoolStatus
}

// Planner changes the placement of replicas, at an admin's request and in Step.
type Planner struct {
	Config

	// Only Step uses these.
	away            map[place]time.Duration // since when each has been unable to store replicas
	missingReplicas map[volume.ID]*missingReplica
	spreader        spreader
}

// New returns a planner that has seen no node fail yet.
func New(c Config) *Planner { return &Planner{Config: c, away: map[place]time.Duration{}} }

// Step takes the next step of all moves and repairs. One goroutine calls it periodically.
func (p *Planner) Step(ctx context.Context) {
	p.noteAway()
	p.reconcileVolumes(ctx)
	p.spreadPrimaries()
}

// reconcileVolumes takes the next reconfiguration step for every volume that this node leads, and
// records completed moves in the cluster log. The cluster leader also reassigns the replicas of
// nodes that are lost or leaving the cluster.
func (p *Planner) reconcileVolumes(ctx context.Context) {
	s := p.Cluster.State()
	var due []pendingMove
	for _, g := range p.Replicas.List() {
		info := s.VolumeByID(volume.ID(g.ID))
		if g.Volume == nil || info == nil || g.Leader() != p.Self {
			continue
		}
		waits, settled := g.Reconfigure(info.Replicas)
		switch away, gone := p.mustEvacuate(s, info, waits); {
		case len(info.Leaving) == 0:
		case settled:
			p.finishMove(ctx, info)
		// The move would wait for this node forever, so redirect it to another one.
		case waits != 0 && (gone || p.failedOn(waits, info.ID)):
			due = append(due, pendingMove{info, waits, away})
		}
	}
	if g := p.Replicas.Get(cluster.Group); g != nil && g.Leader() == p.Self {
		p.relocate(ctx, s, append(due, p.departures(s)...))
		p.removeEmptied(ctx, s)
		p.repairUnderReplicatedVolumes(ctx, s)
		p.replicateSingleCopyVolumes(ctx, s)
	} else {
		p.relocate(ctx, s, due)
		p.missingReplicas = nil
	}
}

// failedOn reports whether a node has recently reported its replica of a volume as out of service.
func (p *Planner) failedOn(node uint64, id volume.ID) bool {
	r, known := p.Peers.Recent(node)
	_, failed := r.Failed[id]
	return known && failed
}

// canStore reports whether a node is reachable and has its data disk.
func (p *Planner) canStore(node uint64) bool {
	return node == p.Self || p.Net.Connected(node) && !p.Peers.IsDiskless(node)
}

// place is a node, or one of its named pools.
type place struct {
	node uint64
	pool string // "" for the whole node
}

// noteAway records when each node became unreachable or diskless, and each named pool unavailable, by
// this node's clock.
func (p *Planner) noteAway() {
	now, s, away := p.Clock(), p.Cluster.State(), map[place]time.Duration{}
	note := func(at place) {
		since, noted := p.away[at]
		if away[at] = since; !noted {
			away[at] = now
		}
	}
	for _, m := range s.Joined() {
		if !p.canStore(m.ID) {
			note(place{node: m.ID})
			continue
		}
		for _, ps := range p.poolsOn(m.ID) {
			if ps.Unavailable != "" {
				note(place{m.ID, ps.Name})
			}
		}
	}
	p.away = away
}

// pendingMove is a replica that must be moved to another node.
type pendingMove struct {
	volume *cluster.Volume
	from   uint64
	away   time.Duration // how long from has been unreachable; 0 if it is leaving the cluster
}

// departures returns the replicas on nodes that are leaving the cluster or have been unreachable
// for Config.ReplaceAfter. It returns at most one replica per volume.
func (p *Planner) departures(s cluster.State) (out []pendingMove) {
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if len(v.Leaving) > 0 || v.IsRebuilding() {
			continue
		}
		for _, id := range v.Replicas {
			if m := s.Node(id); m != nil && m.Lost != 0 {
				// The surviving replicas reconfigure the volumes of a lost node
				// (package survive). A volume that exists only on lost nodes cannot move.
				break
			}
			if away, gone := p.mustEvacuate(s, v, id); gone {
				out = append(out, pendingMove{v, id, away})
				break
			}
		}
	}
	return out
}

// mustEvacuate reports whether a node's replica of v must be moved to another node. away has the same meaning as
// pendingMove.away.
func (p *Planner) mustEvacuate(s cluster.State, v *cluster.Volume, id uint64) (away time.Duration, gone bool) {
	if m := s.Node(id); m == nil || m.Leaving {
		return 0, true
	}
	since, noted := p.away[place{node: id}]
	if !noted {
		since, noted = p.away[place{id, p.poolOn(id, v)}]
	}
	if !noted {
		return 0, false
	}
	away = p.Clock() - since
	return away, p.ReplaceAfter > 0 && away >= p.ReplaceAfter
}

// finishMove records in the cluster log that the departing replicas have left the volume's group.
func (p *Planner) finishMove(ctx context.Context, v *cluster.Volume) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	_, errno, err := p.Cluster.Propose(ctx, cluster.Command{Do: cluster.SettleVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: v.Replicas}})
	// A replica that left for a rebuild has not moved: it will rejoin (local/rebuild.go).
	if err == nil && errno == volume.OK && !v.IsRebuilding() {
		p.Log.Info("volume has moved", "event", "volume-moved", "volume", v.Name,
			"from", strings.Join(p.Cluster.NodeNames(v.Leaving), ","), "to", strings.Join(p.Cluster.NodeNames(v.Replicas), ","))
	}
}

// relocate assigns each replica in due to another node, if a suitable one exists.
func (p *Planner) relocate(ctx context.Context, s cluster.State, due []pendingMove) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	reports := p.Peers.GatherOnce(ctx)
	for _, d := range due {
		to := p.choose(s, d.volume, d.from, reports)
		if to == 0 || len(d.volume.Leaving) > 0 && len(p.Peers.ConnectedWithout(peers.Redirects, reports())) > 0 {
			// The next round retries. An admin who requested the move has already been told of any
			// obstacle, but a node may have gone down since then.
			continue
		}
		_, errno, err := p.Cluster.Propose(ctx, placeCommand(d.volume, d.from, to))
		if err != nil {
			return
		}
		s = p.Cluster.State() // the next choice has to count this move
		if errno == volume.OK && d.away > 0 {
			p.Log.Warn("a replica is being rebuilt on another node", "event", "replica-replaced", "volume", d.volume.Name,
				"from", p.Cluster.NodeName(d.from), "to", p.Cluster.NodeName(to), "away", d.away.Round(time.Second))
		}
	}
}

// removeEmptied removes the leaving nodes that no longer hold any replica from the cluster. It
// waits until such a node has lost its vote in the cluster group (package membership). No node stays
// connected to a removed node, and while another node is down the rest may need the leaving node's
// vote to commit the change that takes this vote away.
func (p *Planner) removeEmptied(ctx context.Context, s cluster.State) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	for _, m := range s.Nodes {
		if !s.Emptied(m.ID) {
			continue
		}
		st, ok := p.Replicas.Get(cluster.Group).Status()
		if _, there := st.Members[m.ID]; !ok || there {
			continue
		}
		_, errno, err := p.Cluster.Propose(ctx, cluster.Command{Do: cluster.RemoveNode, Node: &cluster.Member{ID: m.ID}})
		if err != nil {
			return
		}
		if errno == volume.OK {
			p.Log.Info("node was removed from the cluster", "event", "node-removed", "peer", m.Name)
		}
	}
}

// placeCommand returns the command that replaces node from with node to among the replicas of v. It
// also works while v is already moving.
func placeCommand(v *cluster.Volume, from, to uint64) cluster.Command {
	do, replicas := cluster.PlaceVolume, slices.Clone(v.Replicas)
	if len(v.Leaving) > 0 {
		do = cluster.RedirectVolume
	}
	replicas[slices.Index(replicas, from)] = to
	return cluster.Command{Do: do, Volume: &cluster.Volume{ID: v.ID, Replicas: replicas}, From: v.Replicas}
}
