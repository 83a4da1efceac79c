package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file moves replicas between nodes. The cluster log records which nodes should hold a volume
// (cluster.Volume.Replicas). The volume's leader changes the group's configuration step by step to
// match. New members join as learners. Once all of them have caught up, one joint configuration
// change promotes them to voters and removes the departing members. A departed node keeps its data
// until the leader has recorded in the cluster log that the change is complete
// (cluster.Volume.Leaving). A new leader can repeat any step.

// reconcileVolumes takes the next reconfiguration step for every volume that this node leads, and
// records completed moves in the cluster log. The cluster leader also reassigns the replicas of
// nodes that are lost or leaving the cluster.
func (n *Node) reconcileVolumes(ctx context.Context) {
	s := n.cluster.State()
	var due []pendingMove
	for _, g := range n.replicas.List() {
		info := s.VolumeByID(volume.ID(g.ID))
		if g.Volume == nil || info == nil || g.Leader() != n.id {
			continue
		}
		waits, settled := g.Reconfigure(info.Replicas)
		switch away, gone := n.mustEvacuate(s, waits); {
		case len(info.Leaving) == 0:
		case settled:
			n.finishMove(ctx, info)
		// The move would wait for this node forever, so redirect it to another one.
		case waits != 0 && (gone || n.failedOn(waits, info.ID)):
			due = append(due, pendingMove{info, waits, away})
		}
	}
	if g := n.replicas.Get(cluster.Group); g != nil && g.Leader() == n.id {
		n.relocate(ctx, s, append(due, n.departures(s)...))
		n.removeEmptied(ctx, s)
		n.repairUnderReplicatedVolumes(ctx, s)
		n.replicateSingleCopyVolumes(ctx, s)
	} else {
		n.relocate(ctx, s, due)
		n.missingReplicas = nil
	}
}

// failedOn reports whether a node has recently reported its replica of a volume as out of service.
func (n *Node) failedOn(node uint64, id volume.ID) bool {
	r, known := n.peers.Recent(node)
	_, failed := r.Failed[id]
	return known && failed
}

// noteAway records when each node became unreachable, by this node's clock. Only maintain may call
// it.
func (n *Node) noteAway() {
	now := n.opt.Clock()
	s := n.cluster.State()
	for id := range n.away {
		if s.Node(id) == nil || n.net.Connected(id) {
			delete(n.away, id)
		}
	}
	for _, m := range s.Seated() {
		if _, noted := n.away[m.ID]; !noted && m.ID != n.id && !n.net.Connected(m.ID) {
			n.away[m.ID] = now
		}
	}
}

// pendingMove is a replica that must be moved to another node.
type pendingMove struct {
	volume *cluster.Volume
	from   uint64
	away   time.Duration // how long from has been unreachable; 0 if it is leaving the cluster
}

// departures returns the replicas on nodes that are leaving the cluster or have been unreachable
// for Options.ReplaceAfter. It returns at most one replica per volume.
func (n *Node) departures(s cluster.State) (out []pendingMove) {
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if len(v.Leaving) > 0 || v.IsRebuilding() {
			continue
		}
		for _, id := range v.Replicas {
			if m := s.Node(id); m != nil && m.Lost != 0 {
				// The surviving replicas reconfigure the volumes of a lost node
				// (member_survive.go). A volume that exists only on lost nodes cannot move.
				break
			}
			if away, gone := n.mustEvacuate(s, id); gone {
				out = append(out, pendingMove{v, id, away})
				break
			}
		}
	}
	return out
}

// mustEvacuate reports whether a node's replicas must be moved to other nodes. away has the same meaning as
// pendingMove.away. Only maintain may call it.
func (n *Node) mustEvacuate(s cluster.State, id uint64) (away time.Duration, gone bool) {
	if m := s.Node(id); m == nil || m.Leaving {
		return 0, true
	}
	since, noted := n.away[id]
	if !noted {
		return 0, false
	}
	away = n.opt.Clock() - since
	return away, n.opt.ReplaceAfter > 0 && away >= n.opt.ReplaceAfter
}

// finishMove records in the cluster log that the departing replicas have left the volume's group.
func (n *Node) finishMove(ctx context.Context, v *cluster.Volume) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.SettleVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: v.Replicas}})
	// A replica that left for a rebuild has not moved: it will rejoin (placement_rebuild.go).
	if err == nil && errno == volume.OK && !v.IsRebuilding() {
		n.log.Info("volume has moved", "event", "volume-moved", "volume", v.Name,
			"from", strings.Join(n.cluster.NodeNames(v.Leaving), ","), "to", strings.Join(n.cluster.NodeNames(v.Replicas), ","))
	}
}

// relocate assigns each replica in due to another node, if a suitable one exists.
func (n *Node) relocate(ctx context.Context, s cluster.State, due []pendingMove) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	reports := n.peers.GatherOnce(ctx)
	for _, d := range due {
		to := n.choose(s, d.volume, d.from, reports)
		if to == 0 || len(d.volume.Leaving) > 0 && len(n.peers.ConnectedWithout(peers.Redirects, reports())) > 0 {
			// The next round retries. An admin who requested the move has already been told of any
			// obstacle, but a node may have gone down since then.
			continue
		}
		_, errno, err := n.cluster.Propose(ctx, placeCommand(d.volume, d.from, to))
		if err != nil {
			return
		}
		if errno == volume.OK && d.away > 0 {
			n.log.Warn("a replica is being rebuilt on another node", "event", "replica-replaced", "volume", d.volume.Name,
				"from", n.cluster.NodeName(d.from), "to", n.cluster.NodeName(to), "away", d.away.Round(time.Second))
		}
	}
}

// removeEmptied removes the leaving nodes that no longer hold any replica from the cluster. It
// waits until such a node has lost its vote in the cluster group (nextStep). No node stays
// connected to a removed node, and while another node is down the rest may need the leaving node's
// vote to commit the change that takes this vote away.
func (n *Node) removeEmptied(ctx context.Context, s cluster.State) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	for _, m := range s.Nodes {
		if !s.Emptied(m.ID) {
			continue
		}
		st, ok := n.replicas.Get(cluster.Group).Status()
		if _, there := st.Members[m.ID]; !ok || there {
			continue
		}
		_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.RemoveNode, Node: &cluster.Member{ID: m.ID}})
		if err != nil {
			return
		}
		if errno == volume.OK {
			n.log.Info("node was removed from the cluster", "event", "node-removed", "peer", m.Name)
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

// choose returns the best node to take over the replica of v on node from, or 0 if there is none.
func (n *Node) choose(s cluster.State, v *cluster.Volume, from uint64, reports func() map[uint64]status.Report) uint64 {
	for _, id := range n.placementCandidates(s, v, from) {
		if n.cleared(id, v.ID, reports()) {
			return id
		}
	}
	return 0
}

// cleared reports whether a node that is not a replica of a volume has removed the remains of any
// failed replica of it. A node with such remains could not distinguish a new assignment from its
// old one, and the move to that node would never finish.
func (n *Node) cleared(id uint64, v volume.ID, reports map[uint64]status.Report) bool {
	r, answered := reports[id]
	if id == n.id {
		r, answered = n.ownReport(), true
	}
	_, failed := r.Failed[v]
	return answered && !failed
}

// placementCandidates returns the nodes that could take over the replica of v on node from, or hold
// an additional replica if from is 0. The best node comes first and the witness last. A node that
// is leaving the volume is a candidate too: it would keep its own replica.
func (n *Node) placementCandidates(s cluster.State, v *cluster.Volume, from uint64) []uint64 {
	ids := n.rank(s, n.usedBytes(v.ID))
	if w := s.Witness(); w != nil && s.TakesWitness(quorum.Without(v.Replicas, from)) {
		ids = append(ids, w.ID)
	}
	return slices.DeleteFunc(ids, func(id uint64) bool {
		m := s.Node(id)
		return m.Leaving || m.Pending != 0 || slices.Contains(v.Replicas, id) ||
			id != n.id && !n.net.Connected(id)
	})
}

// usedBytes returns the space that a volume uses, according to this node's cached status.
func (n *Node) usedBytes(id volume.ID) uint64 {
	known := n.Known().Volumes
	if i := slices.IndexFunc(known, func(k VolumeStatus) bool { return k.ID == id }); i >= 0 {
		return known[i].UsedBytes
	}
	return 0
}

// MoveVolume moves a volume's replica from one node to another. If to is "", it chooses the target.
// It returns once the move is committed to the cluster log. VolumeStatus.Leaving shows the move as
// in progress until the new replica is UpToDate and the old one has left the volume's group. An
// error explains what prevents the move.
func (n *Node) MoveVolume(ctx context.Context, name, from, to string) error {
	s, v, err := n.cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	reports := n.peers.GatherOnce(ctx)
	source, target := s.NodeNamed(from), s.NodeNamed(to)
	switch {
	case source == nil:
		return fmt.Errorf("no node is named %q (see trinas node list)", from)
	case !slices.Contains(v.Replicas, source.ID):
		return fmt.Errorf("node %q has no replica of volume %q (see trinas status)", from, name)
	case v.IsRebuilding():
		return fmt.Errorf("volume %q lacks a replica, which is being rebuilt: wait until trinas status shows it UpToDate", name)
	case len(v.Leaving) > 0 && n.isUpToDate(v.ID, from, reports()):
		return fmt.Errorf("volume %q is moving already, away from %s: wait until trinas status shows it UpToDate, or move the replica that is still to come",
			name, strings.Join(n.cluster.NodeNames(v.Leaving), ", "))
	case len(v.Leaving) > 0 && len(n.peers.ConnectedWithout(peers.Redirects, reports())) > 0:
		return fmt.Errorf("volume %q is moving already, away from %s, and can go elsewhere only when all nodes support that: upgrade %s",
			name, strings.Join(n.cluster.NodeNames(v.Leaving), ", "), strings.Join(n.cluster.NodeNames(n.peers.ConnectedWithout(peers.Redirects, reports())), ", "))
	case to != "" && target == nil:
		return fmt.Errorf("no node is named %q (see trinas node list)", to)
	case to == "":
		id := n.choose(s, v, source.ID, reports)
		if id == 0 {
			return fmt.Errorf("volume %q has a replica on every node that could take one: let another node join first (trinas token)", name)
		}
		target = s.Node(id)
	case slices.Contains(v.Replicas, target.ID):
		return fmt.Errorf("node %q has a replica of volume %q already", to, name)
	case target.Witness && !s.TakesWitness(quorum.Without(v.Replicas, source.ID)):
		return fmt.Errorf("node %q is a witness, which needs exactly two replicas with data, and volume %q would not have these: name another node", to, name)
	case target.ID != n.id && !n.net.Connected(target.ID):
		return fmt.Errorf("node %q cannot be reached: start its agent first", to)
	case !n.cleared(target.ID, v.ID, reports()):
		return fmt.Errorf("node %q has not yet removed its old replica of volume %q: try again in a few seconds, or see its journal", to, name)
	}
	_, errno, err := n.cluster.Propose(ctx, placeCommand(v, source.ID, target.ID))
	if err != nil {
		return fmt.Errorf("move volume %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("move volume %q: it was moved or deleted meanwhile; see trinas status, then try again", name)
	}
	return nil
}

// isUpToDate reports whether a node's replica of a volume is UpToDate.
func (n *Node) isUpToDate(id volume.ID, node string, reports map[uint64]status.Report) bool {
	for _, v := range n.status(reports).Volumes {
		if v.ID == id {
			return slices.ContainsFunc(v.Replicas, func(r ReplicaStatus) bool { return r.Node == node && r.State == UpToDate })
		}
	}
	return false
}

// RemoveNode starts removing a node from the cluster, and returns once that is committed to the
// cluster log. The removal continues until the node's replicas have moved. The node may be dead:
// its replicas are then rebuilt from the other replicas.
func (n *Node) RemoveNode(ctx context.Context, name string) error {
	s, m, err := n.cluster.CurrentNode(ctx, name)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(s.Nodes, func(o cluster.Member) bool { return o.ID != m.ID && !o.Witness }) {
		return fmt.Errorf("node %q is the only one of the cluster with data: stop the agent and delete its data directory instead (trinas wipe)", name)
	}
	var stuck []string
	for i := range s.Volumes {
		if v := &s.Volumes[i]; slices.Contains(v.Replicas, m.ID) && len(n.placementCandidates(s, v, m.ID)) == 0 {
			stuck = append(stuck, v.Name)
		}
	}
	if len(stuck) > 0 {
		return fmt.Errorf("node %q keeps replicas that no other node could take, of volume %s: let another node join first "+
			"(trinas token), or put a new one in its place (trinas node replace %s)", name, strings.Join(stuck, ", "), name)
	}
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.LeaveNode, Node: &cluster.Member{ID: m.ID}, From: []uint64{n.id}})
	if err != nil {
		return fmt.Errorf("remove node %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("remove node %q: it was removed meanwhile", name)
	}
	return nil
}

// ReplaceToken creates a token that lets one new node join within an hour as the replacement for
// the named node. The new node takes over the old node's replicas, and its name if it asks for it.
// The old node leaves the cluster.
func (n *Node) ReplaceToken(ctx context.Context, name string) (string, error) {
	_, m, err := n.cluster.CurrentNode(ctx, name)
	if err != nil {
		return "", err
	}
	if m.ID == n.id {
		return "", fmt.Errorf("node %q is this one: ask another node to replace it", name)
	}
	return n.makeToken(ctx, "", m.ID)
}
