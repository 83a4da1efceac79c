package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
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
	Rules []volume.Rule // not to be changed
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

// CreateVolume makes a volume on replicas nodes and returns when it has a primary. 2: and the witness.
// 0: three, or two and the witness, or one for as long as there are not so many.
func (n *Node) CreateVolume(ctx context.Context, name string, replicas int) (VolumeStatus, error) {
	if err := checkName("volume", name); err != nil {
		return VolumeStatus{}, err
	}
	s, err := n.currentState(ctx)
	if err != nil {
		return VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
	}
	// Names that differ by case alone are taken for each other, as nodes' are. This is looked at here and not where the cluster's log is
	// applied: nodes of an older version would come to another result there.
	if i := slices.IndexFunc(s.Volumes, func(v cluster.Volume) bool { return strings.EqualFold(v.Name, name) }); i >= 0 {
		return VolumeStatus{}, fmt.Errorf("volume %q exists already: choose another name, or see trinas volume list", s.Volumes[i].Name)
	}
	count := cmp.Or(replicas, cluster.ReplicasPerVolume)
	if err := checkReplicas(&s, name, count); err != nil {
		return VolumeStatus{}, err
	}
	n.gatherReports(ctx, leaderWait, leaderWait) // for their free space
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
	index, errno, err := n.command(ctx, add)
	if err != nil {
		return VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
	}
	switch errno {
	case volume.OK:
	case volume.EEXIST:
		return VolumeStatus{}, fmt.Errorf("volume %q exists already: choose another name, or see trinas volume list", name)
	default:
		return VolumeStatus{}, fmt.Errorf("create volume %q: the cluster has its most of %d volumes", name, cluster.MaxVolumes)
	}
	return n.formed(ctx, volume.ID(index), name)
}

// formed waits until every replica of a new volume is UpToDate, so that it can lose a node from
// the start.
func (n *Node) formed(ctx context.Context, id volume.ID, name string) (VolumeStatus, error) {
	for {
		status := n.status(n.gatherReports(ctx, leaderWait, leaderWait))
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
		if err := n.pause(ctx, nil, 4); err != nil {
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

// roomSteps is how finely free space is compared: in eighths of what the emptiest node has. Nodes with
// about the same are told apart by how much they have to do.
const roomSteps = 8

// rank orders the nodes with data for a new replica of need bytes: those with room for it first, then by free space
// in eighths, by the number of replicas, by their burden (health, and how busy they are), and among
// equals this node, since the admin works here, then those that are in touch. Of a node that has not told
// its free space, as one of an older version, the most is assumed.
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
		if free[m.ID], known = n.roomOn(m.ID); known {
			most = max(most, free[m.ID])
		} else {
			free[m.ID] = math.MaxUint64
		}
	}
	full := func(id uint64) int {
		switch f := free[id]; {
		case f <= need:
			return 2 * roomSteps
		case f >= most:
			return 0
		default:
			return roomSteps - int(f/(most/roomSteps+1))
		}
	}
	slices.SortStableFunc(ids, func(a, b uint64) int {
		return cmp.Or(full(a)-full(b), load[a]-load[b], n.loadScore(a)-n.loadScore(b), away(a)-away(b))
	})
	return ids
}

// roomOn is how many bytes a node's data directory can still take beyond its reserve, as it has told.
func (n *Node) roomOn(id uint64) (bytes uint64, known bool) {
	if id == n.id {
		free := n.freeBytes()
		return free - min(free, n.opt.ReserveBytes), true
	}
	r, ok := n.recent(id)
	return r.RoomBytes, ok && r.RoomBytes > 0
}

// DeleteVolume removes a volume and every copy of its data, for ever.
func (n *Node) DeleteVolume(ctx context.Context, name string) error {
	_, v, err := n.currentVolume(ctx, name)
	if err != nil {
		return err
	}
	_, errno, err := n.command(ctx, cluster.Command{Do: cluster.DeleteVolume, Volume: &cluster.Volume{ID: v.ID}})
	if err != nil {
		return fmt.Errorf("delete volume %q: %w", name, err)
	}
	if errno == volume.ENOENT {
		return fmt.Errorf("volume %q: %w (deleted meanwhile)", name, ErrNoVolume)
	}
	return nil
}

// transferPatience outlasts the catching up after a restart, and the time until a repaired link counts as good.
const transferPatience = link.StableAfter + 5*time.Second

// Transfer makes node the primary of a volume; "" lets the primary choose the replica that is
// furthest along. Returns once the primary has changed. A replica that is resyncing is refused at once, and one that cannot take
// over for another reason after transferPatience. Writes continue meanwhile.
func (n *Node) Transfer(ctx context.Context, name, node string) error {
	v, err := n.findVolume(ctx, name)
	if err != nil {
		return err
	}
	s := n.cluster.State()
	if n.IsWitness() {
		return ErrWitness
	}
	var to uint64
	if node != "" {
		if !slices.Contains(n.names(ids16(v.Replicas)), node) { // only a refusal needs a majority of the cluster
			if s, v, err = n.currentVolume(ctx, name); err != nil {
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
			err = n.group(uint64(v.ID)).HandOver(ctx, to)
		case primary != 0:
			_, err = n.net.Call(ctx, primary, group.TransferCall(uint64(v.ID), to))
		default:
			err = group.ErrNotPrimary
		}
		if err == nil && to == 0 {
			return nil
		}
		if reason := refusalIn(err); reason == group.ErrResyncing.Error() || reason != "" && time.Since(began) >= transferPatience {
			return fmt.Errorf("node %q cannot become the primary of volume %q: %s; try again when trinas health reports no problem with it",
				node, name, reason)
		}
		if err := n.pause(ctx, nil, try); err != nil {
			return fmt.Errorf("make %q the primary of volume %q: %w", node, name, err)
		}
	}
}

// refusalIn gives the reason for which a primary has refused a hand-over; "": err is no refusal. Errors of other nodes are only text.
func refusalIn(err error) string {
	if err == nil {
		return ""
	}
	_, reason, _ := strings.Cut(err.Error(), group.ErrRefused.Error()+": ")
	return reason
}

// primaryOf is the primary as this node or a node with a replica knows it; 0 when nobody does.
func (n *Node) primaryOf(ctx context.Context, v *cluster.Volume) uint64 {
	if g := n.group(uint64(v.ID)); g != nil {
		return g.Leader()
	}
	known, _ := n.volumesHeard(n.ownReport(), n.gatherReports(ctx, leaderWait, leaderWait))
	for _, s := range known {
		if s.ID == v.ID {
			return s.primary
		}
	}
	return 0
}

// command puts c into the cluster's log, and returns when this node has applied it.
func (n *Node) command(ctx context.Context, c cluster.Command) (index uint64, errno volume.Errno, err error) {
	if n.IsWitness() {
		return 0, 0, ErrWitness
	}
	c.Time = time.Now().UnixNano()
	entry, err := c.Encode()
	if err != nil {
		return 0, 0, err
	}
	g := n.group(cluster.Group)
	if g == nil { // the node stops
		return 0, 0, group.ErrClosed
	}
	if index, errno, err = g.Propose(ctx, entry); err == nil {
		err = g.AwaitApplied(ctx, index)
	}
	return index, errno, err
}

// checkName holds for volumes and nodes: what is safe in a path, a URL and PVE's configuration.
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

// followCluster makes this node's replicas and connections what the cluster's state says.
func (n *Node) followCluster() {
	retry := time.NewTicker(retryLook)
	defer retry.Stop()
	for {
		select {
		case <-retry.C:
			n.retryBroken()
			n.leaveRebuilds()
		case <-n.changed:
			n.followPeers()
			n.leaveRebuilds()
			n.openVolumes()
		case <-n.addresses.moved:
			n.followPeers()
		case g := <-n.failed:
			n.dropFailed(g)
		case do := <-n.reopening:
			do()
		case <-n.closing:
			return
		}
	}
}

// openVolumes opens the replicas that this node shall have and removes those it shall not.
func (n *Node) openVolumes() {
	if n.dismissed.Load() || n.IsWitness() {
		return
	}
	index, _ := n.cluster.Applied() // the state is this new at least
	s := n.cluster.State()
	wanted := map[uint64]bool{cluster.Group: true}
	for _, v := range s.Volumes {
		if !slices.Contains(v.Replicas, n.id) && !slices.Contains(v.Leaving, n.id) {
			continue
		}
		wanted[uint64(v.ID)] = true
		if !n.mayOpen(v.ID, index) {
			continue
		}
		if err := n.openVolume(v); err != nil {
			if errors.Is(err, volume.ErrDamaged) {
				err = fmt.Errorf("%w; %s", err, mendText(v))
			}
			n.log.Error("replica cannot be opened and stays out of service", "event", "replica-failed", "volume", v.Name, "err", err)
			n.setBroken(v.ID, err)
		}
	}
	if s.Format == 0 {
		return // joined, and not told yet what there is: remove nothing
	}
	if n.survival.Load() != nil {
		return // the state does not say yet what is kept here
	}
	for _, g := range n.groupList() {
		if !wanted[g.ID] {
			n.removeVolume(g)
		}
	}
	n.mu.RLock()
	broken := slices.DeleteFunc(slices.Sorted(maps.Keys(n.broken)), func(id volume.ID) bool { return wanted[uint64(id)] || n.held(id) })
	n.mu.RUnlock()
	for _, id := range broken {
		n.mu.Lock()
		delete(n.broken, id)
		n.mu.Unlock()
		n.removeData(id, n.volumeName(id))
	}
}

// mendText says what to do about a replica that does not come back by itself.
func mendText(v cluster.Volume) string {
	if len(v.Replicas) == 1 {
		return "there is no other replica: restore the volume from a backup"
	}
	return fmt.Sprintf("check the disk, then rebuild the replica from the others, on this node: trinas volume rebuild %s", v.Name)
}

func (n *Node) openVolume(info cluster.Volume) error {
	fsys := n.opt.Disk.Sub(VolumeDir(info.ID))
	founders := info.Founders
	if founders == nil {
		founders = info.Replicas
	}
	made := volume.Info{ID: info.ID, Name: info.Name, Created: info.Created}
	var err error
	if _, anew := n.rebuildOf(info.ID); anew || slices.Contains(info.Joined, n.id) {
		// It may have been here before and forgotten what it voted for: it takes no part before the
		// others have told it everything, its configuration included.
		if err = n.endRemoval(info.ID, fsys); err == nil {
			err = volume.MakeEmpty(fsys, made)
		}
	} else {
		err = volume.Make(fsys, made, group.Configuration(founders...))
	}
	if err != nil {
		return fmt.Errorf("make the replica: %w", err)
	}
	// VolumeDir too: the run before may have ended between the rename of a checkpoint and its sync, and the log is
	// cut by what the checkpoint says.
	for _, dir := range []string{VolumeDir(info.ID), volumesDir, "."} {
		if err := n.opt.Disk.SyncDir(dir); err != nil {
			return fmt.Errorf("make the replica: %w", err)
		}
	}
	vol, err := volume.Open(fsys, volume.Options{
		Log: n.log, Node: uint16(n.id),
		DropSynced: func() bool { return !n.leads(uint64(info.ID)) },
		Opened:     n.opened,

		SummedExtents: int(n.opt.UnderWayBytes / summedShare),
		OverflowBytes: 2 * n.opt.UnderWayBytes,
	})
	if err != nil {
		return fmt.Errorf("open the replica: %w", err)
	}
	g, err := n.openReplica(uint64(info.ID), info.Name, vol)
	if err != nil {
		return errors.Join(err, vol.Close())
	}
	n.setGroup(g)
	if index, _ := vol.Applied(); index == 1 && founders[0] == n.id {
		g.CampaignNow() // a new volume need not wait for an election time-out
	}
	return nil
}

// summedShare: checksums in memory are half of the operations under way at most, at 1 KiB for an extent.
const summedShare = 2 << 10

// dropFailed closes a replica whose disk failed. Operations of this node go to the others.
func (n *Node) dropFailed(g *replica) {
	n.mu.Lock()
	if n.groups[g.ID] != g {
		n.mu.Unlock()
		return
	}
	if g.ID != cluster.Group { // which others expect to be there, and which answers nobody now
		n.forgetGroup(g.ID)
	}
	n.mu.Unlock()
	if err := g.Close(); err != nil {
		n.log.Error("close a failed replica", "event", "replica-not-closed", "volume", g.Name, "err", err)
	}
	err := g.Failure()
	if errors.Is(err, group.ErrLostEnd) {
		n.lostEnd(g.ID)
	}
	n.setBroken(volume.ID(g.ID), err)
}

// Position is how far a node's replica of a volume is.
type Position struct{ Term, Applied uint64 }

// Position tells where this node's replica of a volume is; ok is false where it has none in service. For
// tests: neither ever goes back while the node runs, nor does the term when it starts again.
func (n *Node) Position(vol volume.ID) (p Position, ok bool) {
	g := n.group(uint64(vol))
	if g == nil || g.Volume == nil {
		return p, false
	}
	return Position{Term: g.Term(), Applied: g.Applied()}, true
}

// Digest is a checksum of what this node's replica of a volume holds, files' bytes included; has is
// false where it has none in service. For tests: the replica applies nothing meanwhile.
func (n *Node) Digest(vol volume.ID) (sum [32]byte, has bool, err error) {
	g := n.group(uint64(vol))
	if g == nil || g.Volume == nil {
		return sum, false, nil
	}
	sum, err = g.Volume.Digest(true)
	return sum, true, err
}
