package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/volume"
)

// Who keeps a volume is decided in the cluster's log (cluster.Volume.Replicas) and carried out by the
// volume's primary, which brings its group's configuration there step by step: those who come are
// learners first, and when all of them have caught up one joint change makes them voters and takes
// those who leave out. Nodes that have left keep their data until the primary has said in the
// cluster's log that the change is done (cluster.Volume.Leaving). Every step can be repeated by another
// primary.

// reconcileVolumes takes the next step for every volume whose primary this node is, and says in the cluster's
// log which are done. The cluster's primary also gives the replicas of nodes that are lost or leave to others.
func (n *Node) reconcileVolumes(ctx context.Context) {
	s := n.cluster.State()
	var due []pendingMove
	for _, g := range n.groupList() {
		info := s.VolumeByID(volume.ID(g.ID))
		if g.Volume == nil || info == nil || g.Leader() != n.id {
			continue
		}
		waits, settled := g.Reconfigure(info.Replicas)
		switch away, gone := n.gone(s, waits); {
		case len(info.Leaving) == 0:
		case settled:
			n.finishMove(ctx, info)
		case waits != 0 && (gone || n.failedOn(waits, info.ID)): // it would wait for ever
			due = append(due, pendingMove{info, waits, away})
		}
	}
	if g := n.group(cluster.Group); g != nil && g.Leader() == n.id {
		n.relocate(ctx, s, append(due, n.departures(s)...))
		n.removeEmptied(ctx, s)
		n.fillLacks(ctx, s)
		n.growVolumes(ctx, s)
	} else {
		n.relocate(ctx, s, due)
		n.lacks = nil
	}
}

// failedOn reports whether a node has told lately that its replica of a volume is out of service.
func (n *Node) failedOn(node uint64, id volume.ID) bool {
	r, known := n.recent(node)
	_, failed := r.Failed[id]
	return known && failed
}

// noteAway remembers since when nodes are out of touch, by this node's clock. For maintain only.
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

// pendingMove is a replica that another node is to get.
type pendingMove struct {
	volume *cluster.Volume
	from   uint64
	away   time.Duration // how long that node has been out of touch; 0: it leaves the cluster
}

// departures are the replicas of nodes that leave the cluster, or have been out of touch for Options.ReplaceAfter: one of a
// volume at a time.
func (n *Node) departures(s cluster.State) (out []pendingMove) {
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if len(v.Leaving) > 0 || v.IsRebuilding() {
			continue
		}
		for _, id := range v.Replicas {
			if m := s.Node(id); m != nil && m.Lost != 0 {
				break // its volumes are settled by whoever has them (member_survive.go); what only lost nodes have cannot move
			}
			if away, gone := n.gone(s, id); gone {
				out = append(out, pendingMove{v, id, away})
				break
			}
		}
	}
	return out
}

// gone reports whether a node's replicas are to go to others; away as in departure. For maintain only.
func (n *Node) gone(s cluster.State, id uint64) (away time.Duration, gone bool) {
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

// finishMove says that those who leave a volume have left.
func (n *Node) finishMove(ctx context.Context, v *cluster.Volume) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	_, errno, err := n.command(ctx, cluster.Command{Do: cluster.SettleVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: v.Replicas}})
	if err == nil && errno == volume.OK && !v.IsRebuilding() { // else it is to come again (placement_rebuild.go)
		n.log.Info("volume has moved", "event", "volume-moved", "volume", v.Name,
			"from", strings.Join(n.names(ids16(v.Leaving)), ","), "to", strings.Join(n.names(ids16(v.Replicas)), ","))
	}
}

// relocate gives replicas to other nodes, as far as there are any.
func (n *Node) relocate(ctx context.Context, s cluster.State, due []pendingMove) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	reports := n.reports(ctx)
	for _, d := range due {
		to := n.choose(s, d.volume, d.from, reports)
		if to == 0 || len(d.volume.Leaving) > 0 && len(n.connectedWithout(featureRedirects, reports())) > 0 {
			continue // tried again; who asked for it was told what is in the way, and a node may have gone since
		}
		_, errno, err := n.command(ctx, placeCommand(d.volume, d.from, to))
		if err != nil {
			return
		}
		if errno == volume.OK && d.away > 0 {
			n.log.Warn("a replica is being rebuilt on another node", "event", "replica-replaced", "volume", d.volume.Name,
				"from", n.nameOf(d.from), "to", n.nameOf(to), "away", d.away.Round(time.Second))
		}
	}
}

// removeEmptied ends the membership of nodes that are emptied, once they have no vote in the cluster's group any more (nextStep): nobody is
// connected to them after that, and the others may need their vote to take it away while another node is off.
func (n *Node) removeEmptied(ctx context.Context, s cluster.State) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	for _, m := range s.Nodes {
		if !s.Emptied(m.ID) {
			continue
		}
		st, ok := n.group(cluster.Group).Status()
		if _, there := st.Members[m.ID]; !ok || there {
			continue
		}
		_, errno, err := n.command(ctx, cluster.Command{Do: cluster.RemoveNode, Node: &cluster.Member{ID: m.ID}})
		if err != nil {
			return
		}
		if errno == volume.OK {
			n.log.Info("node was removed from the cluster", "event", "node-removed", "peer", m.Name)
		}
	}
}

// placeCommand puts to in from's place, also while v is moving.
func placeCommand(v *cluster.Volume, from, to uint64) cluster.Command {
	do, replicas := cluster.PlaceVolume, slices.Clone(v.Replicas)
	if len(v.Leaving) > 0 {
		do = cluster.RedirectVolume
	}
	replicas[slices.Index(replicas, from)] = to
	return cluster.Command{Do: do, Volume: &cluster.Volume{ID: v.ID, Replicas: replicas}, From: v.Replicas}
}

// reports asks the nodes for theirs when it is called first.
func (n *Node) reports(ctx context.Context) func() map[uint64]report {
	return sync.OnceValue(func() map[uint64]report { return n.gatherReports(ctx, leaderWait, leaderWait) })
}

// choose gives the best node for a replica of v that leaves another one; 0 when there is none.
func (n *Node) choose(s cluster.State, v *cluster.Volume, from uint64, reports func() map[uint64]report) uint64 {
	for _, id := range n.placementCandidates(s, v, from) {
		if n.cleared(id, v.ID, reports()) {
			return id
		}
	}
	return 0
}

// cleared reports whether a node that does not keep a volume has nothing left of a failed replica of it. One that has could not tell
// a new place from the one that it had, and the volume would move there for ever.
func (n *Node) cleared(id uint64, v volume.ID, reports map[uint64]report) bool {
	r, answered := reports[id]
	if id == n.id {
		r, answered = n.ownReport(), true
	}
	_, failed := r.Failed[v]
	return answered && !failed
}

// placementCandidates are the nodes that could take the replica of v that from has (0: one more), the best first, and the witness last. One that is to leave it may
// keep its own.
func (n *Node) placementCandidates(s cluster.State, v *cluster.Volume, from uint64) []uint64 {
	ids := n.rank(s, n.usedBytes(v.ID))
	if w := s.Witness(); w != nil && s.TakesWitness(without(v.Replicas, from)) {
		ids = append(ids, w.ID)
	}
	return slices.DeleteFunc(ids, func(id uint64) bool {
		m := s.Node(id)
		return m.Leaving || m.Pending != 0 || slices.Contains(v.Replicas, id) ||
			id != n.id && !n.net.Connected(id)
	})
}

// usedBytes is how much a volume takes, as far as this node knows.
func (n *Node) usedBytes(id volume.ID) uint64 {
	known := n.Known().Volumes
	if i := slices.IndexFunc(known, func(k VolumeStatus) bool { return k.ID == id }); i >= 0 {
		return known[i].UsedBytes
	}
	return 0
}

// MoveVolume makes a volume's replica move from one node to another ("": which one is chosen), and returns
// once that is decided; VolumeStatus.Leaving tells how long it goes on: until the new replica is UpToDate
// and the old one has no part in the volume any more. Errors name what is in the way.
func (n *Node) MoveVolume(ctx context.Context, name, from, to string) error {
	s, v, err := n.currentVolume(ctx, name)
	if err != nil {
		return err
	}
	reports := n.reports(ctx)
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
			name, strings.Join(n.names(ids16(v.Leaving)), ", "))
	case len(v.Leaving) > 0 && len(n.connectedWithout(featureRedirects, reports())) > 0:
		return fmt.Errorf("volume %q is moving already, away from %s, and can go elsewhere only once all nodes tell that they know how: upgrade %s",
			name, strings.Join(n.names(ids16(v.Leaving)), ", "), strings.Join(n.names(ids16(n.connectedWithout(featureRedirects, reports()))), ", "))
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
	case target.Witness && !s.TakesWitness(without(v.Replicas, source.ID)):
		return fmt.Errorf("node %q is a witness, which stands beside exactly two replicas with data, and volume %q would not have these: name another node", to, name)
	case target.ID != n.id && !n.net.Connected(target.ID):
		return fmt.Errorf("node %q cannot be reached: start its agent first", to)
	case !n.cleared(target.ID, v.ID, reports()):
		return fmt.Errorf("node %q has not cleared up yet what it had of volume %q: try again in some seconds, or see its journal", to, name)
	}
	_, errno, err := n.command(ctx, placeCommand(v, source.ID, target.ID))
	if err != nil {
		return fmt.Errorf("move volume %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("move volume %q: it was moved or deleted meanwhile; see trinas status, then try again", name)
	}
	return nil
}

// isUpToDate reports whether a node's replica of a volume is UpToDate.
func (n *Node) isUpToDate(id volume.ID, node string, reports map[uint64]report) bool {
	for _, v := range n.status(reports).Volumes {
		if v.ID == id {
			return slices.ContainsFunc(v.Replicas, func(r ReplicaStatus) bool { return r.Node == node && r.State == UpToDate })
		}
	}
	return false
}

// RemoveNode makes a node leave the cluster, and returns once that is decided; it goes on until its
// replicas have moved. The node may be dead: its replicas are made anew from the others.
func (n *Node) RemoveNode(ctx context.Context, name string) error {
	s, m, err := n.currentNode(ctx, name)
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
	_, errno, err := n.command(ctx, cluster.Command{Do: cluster.LeaveNode, Node: &cluster.Member{ID: m.ID}, From: []uint64{n.id}})
	if err != nil {
		return fmt.Errorf("remove node %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("remove node %q: it was removed meanwhile", name)
	}
	return nil
}

// ReplaceToken makes a token with which one new node can join within an hour in the place of another:
// it gets the name of the old one, if it asks for it, and its replicas; the old one leaves.
func (n *Node) ReplaceToken(ctx context.Context, name string) (string, error) {
	_, m, err := n.currentNode(ctx, name)
	if err != nil {
		return "", err
	}
	if m.ID == n.id {
		return "", fmt.Errorf("node %q is this one: ask another node to replace it", name)
	}
	return n.makeToken(ctx, "", m.ID)
}
