package replica

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/link"

	"trinas/replica/volume"
)

// Export is a volume as the gateway offers it. It is an alias, so that the gateway can declare
// the same type without importing this package.
type Export = struct {
	ID    volume.ID
	Name  string
	Rules []volume.Rule // must not be modified
}

// Exports lists the cluster's volumes by name.
func (n *Node) Exports() []Export {
	var out []Export
	for _, v := range n.cluster.State().Volumes {
		out = append(out, Export{ID: v.ID, Name: v.Name, Rules: v.Clients})
	}
	slices.SortFunc(out, func(a, b Export) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// CreateVolume creates a volume on the given number of nodes, and returns once it has a primary and
// every replica is UpToDate. 2 means two data replicas and the witness. 0 means three replicas if
// possible, otherwise two and the witness, otherwise one until the cluster has enough nodes.
func (n *Node) CreateVolume(ctx context.Context, name string, replicas int) (VolumeStatus, error) {
	if err := checkName("volume", name); err != nil {
		return VolumeStatus{}, err
	}
	s, err := n.cluster.Current(ctx)
	if err != nil {
		return VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
	}
	// Names that differ only in case count as equal, as node names do. The check is made here and
	// not when the cluster log is applied, because nodes of an older version would then reach a
	// different result.
	if i := slices.IndexFunc(s.Volumes, func(v cluster.Volume) bool { return strings.EqualFold(v.Name, name) }); i >= 0 {
		return VolumeStatus{}, fmt.Errorf("volume %q exists already: choose another name, or see trinas volume list", s.Volumes[i].Name)
	}
	count := cmp.Or(replicas, cluster.ReplicasPerVolume)
	if err := checkReplicas(&s, name, count); err != nil {
		return VolumeStatus{}, err
	}
	n.peers.Gather(ctx) // to learn the nodes' free space
	info := &cluster.Volume{Name: name, Replicas: n.place(s, count)}
	add := cluster.Command{Do: cluster.AddVolume, Volume: info}
	if w := s.Witness(); w != nil && replicas < cluster.ReplicasPerVolume && s.TakesWitness(info.Replicas) {
		info.Replicas = append(info.Replicas, w.ID)
	} else if n := len(info.Replicas); replicas == 0 && n > 0 && n < count {
		info.Replicas = info.Replicas[:1]
		add.From = info.Replicas
	} else if len(info.Replicas) < count {
		return VolumeStatus{}, fmt.Errorf("volume %q needs %d nodes and the cluster has %d with data: let the others join first (trinas token, then trinas join there)", name, count, len(info.Replicas))
	}
	index, errno, err := n.cluster.Propose(ctx, add)
	if err != nil {
		return VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
	}
	switch errno {
	case volume.OK:
	case volume.EEXIST:
		return VolumeStatus{}, fmt.Errorf("volume %q exists already: choose another name, or see trinas volume list", name)
	default:
		return VolumeStatus{}, fmt.Errorf("create volume %q: the cluster has the maximum of %d volumes", name, cluster.MaxVolumes)
	}
	n.log.Info("volume is created", "event", "volume-created", "volume", name, "nodes", strings.Join(n.cluster.NodeNames(info.Replicas), ","))
	return n.awaitUpToDate(ctx, volume.ID(index), name)
}

// awaitUpToDate waits until every replica of a new volume is UpToDate, so that the volume tolerates the
// loss of a node from the start.
func (n *Node) awaitUpToDate(ctx context.Context, id volume.ID, name string) (VolumeStatus, error) {
	for {
		status := n.status(n.peers.Gather(ctx))
		i := slices.IndexFunc(status.Volumes, func(v VolumeStatus) bool { return v.ID == id })
		var missing []string
		if i >= 0 && status.Volumes[i].Primary != "" {
			for _, r := range status.Volumes[i].Replicas {
				if r.State != UpToDate {
					missing = append(missing, r.Node)
				}
			}
			if len(missing) == 0 {
				return status.Volumes[i], nil
			}
		}
		if err := n.env.Pause(ctx, 4); err != nil {
			return VolumeStatus{}, fmt.Errorf("volume %q was created, but these replicas are not UpToDate yet: %s (see trinas status): %w",
				name, strings.Join(missing, ", "), err)
		}
	}
}

// place chooses the nodes for a new volume.
func (n *Node) place(s cluster.State, replicas int) []uint64 {
	ids := slices.DeleteFunc(n.rank(s, 0), func(id uint64) bool { return s.Node(id).Leaving })
	return ids[:min(replicas, len(ids))]
}

// freeSpaceSteps is the granularity at which free space is compared: eighths of the largest free space
// of any node. Nodes with about the same free space are ranked by their load.
const freeSpaceSteps = 8

// rank orders the data nodes by preference for a new replica of need bytes. The criteria are, in
// this order:
//   - enough free space for the replica;
//   - more free space, in eighths (freeSpaceSteps);
//   - fewer replicas;
//   - a lower loadScore, which reflects health and activity;
//   - this node, because the admin is working on it, and then connected nodes.
//
// A node that has not reported its free space, such as one of an older version, is assumed to have
// the most.
func (n *Node) rank(s cluster.State, need uint64) []uint64 {
	load := map[uint64]int{}
	for _, v := range s.Volumes {
		for _, id := range v.Replicas {
			load[id]++
		}
	}
	away := func(id uint64) int {
		switch {
		case id == n.id:
			return 0
		case n.net.Connected(id):
			return 1
		}
		return 2
	}
	ids := make([]uint64, 0, len(s.Nodes))
	free, most := map[uint64]uint64{}, uint64(1)
	for _, m := range s.Seated() {
		if m.Witness {
			continue
		}
		ids = append(ids, m.ID)
		var known bool
		if free[m.ID], known = n.freeSpaceOn(m.ID); known {
			most = max(most, free[m.ID])
		} else {
			free[m.ID] = math.MaxUint64
		}
	}
	full := func(id uint64) int {
		switch f := free[id]; {
		case f <= need:
			return 2 * freeSpaceSteps
		case f >= most:
			return 0
		default:
			return freeSpaceSteps - int(f/(most/freeSpaceSteps+1))
		}
	}
	slices.SortStableFunc(ids, func(a, b uint64) int {
		return cmp.Or(full(a)-full(b), load[a]-load[b], n.loadScore(a)-n.loadScore(b), away(a)-away(b))
	})
	return ids
}

// freeSpaceOn returns the free space of a node's data directory beyond its reserve, as the node last
// reported it.
func (n *Node) freeSpaceOn(id uint64) (bytes uint64, known bool) {
	if id == n.id {
		return n.space.AboveReserve(), true
	}
	r, ok := n.peers.Recent(id)
	return r.RoomBytes, ok && r.RoomBytes > 0
}

// DeleteVolume permanently removes a volume and every copy of its data.
func (n *Node) DeleteVolume(ctx context.Context, name string) error {
	_, v, err := n.cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.DeleteVolume, Volume: &cluster.Volume{ID: v.ID}})
	if err != nil {
		return fmt.Errorf("delete volume %q: %w", name, err)
	}
	if errno == volume.ENOENT {
		return fmt.Errorf("volume %q: %w (deleted meanwhile)", name, ErrNoVolume)
	}
	n.log.Info("volume is deleted", "event", "volume-deleted", "volume", name)
	return nil
}

// transferPatience is longer than a replica needs to catch up after a restart, and longer than a
// repaired link needs to count as good.
const transferPatience = link.StableAfter + 5*time.Second

// resyncPatience is longer than the primary needs to learn that a replica has finished its resync.
const resyncPatience = time.Second

// Transfer makes node the primary of a volume. If node is "", the primary chooses the most
// up-to-date replica. Transfer returns once the primary has changed. It fails after resyncPatience
// if the target is resyncing, and after transferPatience if it cannot take over for another reason.
// Writes continue during the transfer.
func (n *Node) Transfer(ctx context.Context, name, node string) error {
	v, err := n.cluster.FindVolume(ctx, name)
	if err != nil {
		return err
	}
	s := n.cluster.State()
	if n.IsWitness() {
		return ErrWitness
	}
	var to uint64
	if node != "" {
		// Only a refusal needs the current state, and so a majority of the cluster.
		if !slices.Contains(n.cluster.NodeNames(v.Replicas), node) {
			if s, v, err = n.cluster.CurrentVolume(ctx, name); err != nil {
				return err
			}
		}
		i := slices.IndexFunc(s.Nodes, func(m cluster.Member) bool { return m.Name == node })
		if i < 0 {
			return fmt.Errorf("no node is named %q (see trinas status)", node)
		}
		to = s.Nodes[i].ID
		if !slices.Contains(v.Replicas, to) {
			return fmt.Errorf("node %q has no replica of volume %q", node, name)
		}
		if s.IsWitness(to) {
			return fmt.Errorf("node %q is a witness, which has no data and cannot be a primary: name another one", node)
		}
	}
	for try, began := 0, time.Now(); ; try++ {
		primary := n.primaryOf(ctx, v)
		var err error
		switch {
		case to != 0 && primary == to:
			return nil
		case primary == n.id:
			err = n.replicas.Get(uint64(v.ID)).HandOver(ctx, to)
		case primary != 0:
			_, err = n.net.Call(ctx, primary, group.TransferCall(uint64(v.ID), to))
		default:
			err = group.ErrNotPrimary
		}
		if err == nil && to == 0 {
			return nil
		}
		reason, patience := refusalIn(err), transferPatience
		if reason == group.ErrResyncing.Error() {
			patience = resyncPatience
		}
		if reason != "" && time.Since(began) >= patience {
			return fmt.Errorf("node %q cannot become the primary of volume %q: %s; try again when trinas health reports no problem with it",
				node, name, reason)
		}
		if err := n.env.Pause(ctx, try); err != nil {
			return fmt.Errorf("make %q the primary of volume %q: %w", node, name, err)
		}
	}
}

// refusalIn returns the reason why a leader refused a leadership transfer, or "" if err is not a
// refusal. It matches on the message, because errors from other nodes arrive only as text.
func refusalIn(err error) string {
	if err == nil {
		return ""
	}
	_, reason, _ := strings.Cut(err.Error(), group.ErrRefused.Error()+": ")
	return reason
}

// primaryOf returns the leader of a volume according to the local replica or, without one, the
// other nodes' reports. It returns 0 if no leader is known.
func (n *Node) primaryOf(ctx context.Context, v *cluster.Volume) uint64 {
	if g := n.replicas.Get(uint64(v.ID)); g != nil {
		return g.Leader()
	}
	known, _ := n.mergeVolumeReports(n.ownReport(), n.peers.Gather(ctx))
	for _, s := range known {
		if s.ID == v.ID {
			return s.primary
		}
	}
	return 0
}

// checkName validates a volume or node name. It accepts only names that are safe in a path, a URL
// and PVE's configuration.
func checkName(what, name string) error {
	ok := len(name) > 0 && len(name) <= 63
	for i, r := range name {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		ok = ok && (letter || i > 0 && (r == '-' || r == '_' || r == '.'))
	}
	if !ok {
		return fmt.Errorf("%s name %q: use 1 to 63 letters, digits, '-', '_' and '.', beginning with a letter or digit", what, name)
	}
	return nil
}

// Position is the Raft term and the applied index of a replica.
type Position struct{ Term, Applied uint64 }

// Position returns the position of this node's replica of a volume. ok is false if the node has no
// replica of it in service. It is meant for tests: neither value decreases while the node runs, and
// the term does not decrease across a restart either.
func (n *Node) Position(vol volume.ID) (p Position, ok bool) {
	g := n.replicas.OfVolume(vol)
	if g == nil {
		return p, false
	}
	return Position{Term: g.Term(), Applied: g.Applied()}, true
}

// Digest returns a checksum of the contents of this node's replica of a volume, including file
// data. has is false if the node has no replica of it in service. It is meant for tests: the
// replica applies no entries during the call.
func (n *Node) Digest(vol volume.ID) (sum [32]byte, has bool, err error) {
	g := n.replicas.OfVolume(vol)
	if g == nil {
		return sum, false, nil
	}
	sum, err = g.Volume.Digest(true)
	return sum, true, err
}
