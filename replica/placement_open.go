package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// This file opens and closes this node's replicas as the cluster state changes.

// followCluster keeps this node's replicas and connections in line with the cluster state.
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
		case g := <-n.failed:
			n.dropFailed(g)
		case do := <-n.reopening:
			do()
		case <-n.env.Closing():
			return
		}
	}
}

// openVolumes opens the replicas that are assigned to this node, and removes the others.
func (n *Node) openVolumes() {
	if n.dismissed.Load() || n.IsWitness() {
		return
	}
	index, _ := n.cluster.Applied() // the state read next is at least this recent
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
				err = fmt.Errorf("%w; %s", err, repairAdvice(v))
			}
			n.log.Error("replica cannot be opened and stays out of service", "event", "replica-failed", "volume", v.Name, "err", err)
			n.setBroken(v.ID, err)
		}
	}
	if s.Format == 0 {
		return // just joined, and has no cluster state yet: remove nothing
	}
	if n.survival.Load() != nil {
		return // the state does not show yet which replicas stay on this node
	}
	for _, g := range n.groupList() {
		if !wanted[g.ID] {
			n.removeVolume(g)
		}
	}
	n.mu.RLock()
	broken := slices.DeleteFunc(slices.Sorted(maps.Keys(n.broken)), func(id volume.ID) bool { return wanted[uint64(id)] || n.heldForRebuild(id) })
	n.mu.RUnlock()
	for _, id := range broken {
		n.mu.Lock()
		delete(n.broken, id)
		n.mu.Unlock()
		n.removeData(id, n.cluster.VolumeName(id))
	}
}

// repairAdvice returns the advice for a replica that will not recover automatically.
func repairAdvice(v cluster.Volume) string {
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
	// Make would load an existing table only to check its ID, which doubles the time of a start.
	exists := func() bool { _, err := fsys.Stat(volume.CheckpointFile); return err == nil }
	var err error
	if _, anew := n.rebuildOf(info.ID); anew || slices.Contains(info.Joined, n.id) {
		// This node may have been a member before and forgotten its vote. The replica therefore
		// starts empty, and does not participate until it has received everything from the others,
		// including its configuration.
		if err = n.endRemoval(info.ID, fsys); err == nil && !exists() {
			err = volume.MakeEmpty(fsys, made)
		}
	} else if !exists() {
		if err = n.checkLogIsComplete(info.ID); err == nil {
			err = volume.Make(fsys, made, group.Configuration(founders...))
		}
	}
	if err != nil {
		return fmt.Errorf("make the replica: %w", err)
	}
	// Sync VolumeDir too. The previous process may have stopped between renaming a checkpoint and
	// syncing the directory, and the log is truncated based on that checkpoint.
	for _, dir := range []string{VolumeDir(info.ID), datadir.VolumesDir, "."} {
		if err := n.opt.Disk.SyncDir(dir); err != nil {
			return fmt.Errorf("make the replica: %w", err)
		}
	}
	vol, err := volume.Open(fsys, volume.Options{
		Log: n.log, Node: uint16(n.id),
		DropSynced:      func() bool { return !n.leads(uint64(info.ID)) },
		HasPeers:        func() bool { return n.hasPeers(info.ID) },
		Opened:          n.opened,
		TablesFull:      func() bool { return n.freeSpace().tablesFull },
		WholeTableBytes: n.opt.WholeTableBytes,

		SummedExtents: int(n.opt.UnderWayBytes / summedShare),
		OverflowBytes: 2 * n.opt.UnderWayBytes,
	})
	if err != nil {
		return fmt.Errorf("open the replica: %w", err)
	}
	if found := vol.Info(); found.ID != info.ID {
		return errors.Join(fmt.Errorf("open the replica: %s holds another volume, %q (%d): move that directory away",
			fsys.Path("."), found.Name, found.ID), vol.Close())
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

// hasPeers reports whether another node has a replica of a volume, with data.
func (n *Node) hasPeers(id volume.ID) bool {
	s := n.cluster.State()
	v := s.VolumeByID(id)
	return v != nil && slices.ContainsFunc(slices.Concat(v.Replicas, v.Leaving), func(node uint64) bool { return node != n.id && !n.peers.IsWitness(node) })
}

// checkLogIsComplete returns an error unless the log can restore a replica that has no checkpoint.
// A new, empty checkpoint would otherwise take the place of the lost one, and make the volume look
// empty to trinas rescue.
func (n *Node) checkLogIsComplete(id volume.ID) error {
	const firstEntry = 2 // volume.Make writes a checkpoint at index 1
	first, err := n.wal.Group(uint64(id)).FirstIndex()
	if err != nil || first <= firstEntry {
		return err
	}
	return fmt.Errorf("%w: the checkpoint %s is missing, and the log begins at entry %d",
		volume.ErrDamaged, n.opt.Disk.Sub(VolumeDir(id)).Path(volume.CheckpointFile), first)
}

// summedShare limits the checksums in memory to half of Options.UnderWayBytes, the budget for
// operations in flight. The checksums of one extent take 1 KiB.
const summedShare = 2 << 10

// dropFailed closes a replica whose disk has failed. This node's operations then go to the other
// replicas.
func (n *Node) dropFailed(g *replica) {
	n.mu.Lock()
	if n.groups[g.ID] != g {
		n.mu.Unlock()
		return
	}
	// The cluster group stays registered, because other code expects it to exist. Once closed, it
	// answers no requests.
	if g.ID != cluster.Group {
		n.forgetGroup(g.ID)
	}
	n.mu.Unlock()
	if err := g.Close(); err != nil {
		n.log.Error("close a failed replica", "event", "replica-not-closed", "volume", g.Name, "err", err)
	}
	err := g.Failure()
	if errors.Is(err, group.ErrLostEnd) {
		n.onLogTailLost(g.ID)
	}
	n.setBroken(volume.ID(g.ID), err)
}
