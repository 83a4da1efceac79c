package local

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// openVolumes opens the replicas that are assigned to this node, and removes the others.
func (sv *Supervisor) openVolumes() {
	if sv.Evicted() || sv.RequireData() != nil {
		return
	}
	index, _ := sv.Cluster.Applied() // the state read next is at least this recent
	s := sv.Cluster.State()
	wanted := map[uint64]bool{cluster.Group: true}
	for _, v := range s.Volumes {
		if !sv.isAssigned(&v) {
			continue
		}
		wanted[uint64(v.ID)] = true
		if !sv.mayOpen(v.ID, index) {
			continue
		}
		if err := sv.openVolume(v); err != nil {
			if errors.Is(err, volume.ErrDamaged) {
				err = fmt.Errorf("%w; %s", err, repairAdvice(v))
			}
			sv.Log.Error("replica cannot be opened and stays out of service", "event", "replica-failed", "volume", v.Name, "err", err)
			sv.setFailed(v.ID, err)
		}
	}
	if s.Format == 0 {
		return // just joined, and has no cluster state yet: remove nothing
	}
	if sv.Recovering() {
		return // the state does not show yet which replicas stay on this node
	}
	for _, g := range sv.Replicas.List() {
		if !wanted[g.ID] && !g.Pool.IsDefault() && g.Pool.Health.IsStalled() {
			sv.postponed = true // closing it would wait for its disk
		} else if !wanted[g.ID] {
			sv.removeVolume(g)
		}
	}
	sv.mu.RLock()
	broken := slices.DeleteFunc(slices.Sorted(maps.Keys(sv.failed)), func(id volume.ID) bool { return wanted[uint64(id)] || sv.isBeingRebuilt(id) })
	sv.mu.RUnlock()
	for _, id := range broken {
		sv.mu.Lock()
		delete(sv.failed, id)
		sv.mu.Unlock()
		sv.removeData(id, sv.Cluster.VolumeName(id))
	}
}

// isAssigned reports whether this node should have a replica of v, which may be nil.
func (sv *Supervisor) isAssigned(v *cluster.Volume) bool {
	return v != nil && (slices.Contains(v.Replicas, sv.Self) || slices.Contains(v.Leaving, sv.Self))
}

// repairAdvice returns the advice for a replica that will not recover automatically.
func repairAdvice(v cluster.Volume) string {
	if len(v.Replicas) == 1 {
		return "there is no other replica: restore the volume from a backup"
	}
	return fmt.Sprintf("check the disk, then rebuild the replica from the others, on this node: trinas volume rebuild %s", v.Name)
}

// SaveFromPool returns the steps for a volume whose only replica is in the pool at path, and has lost its log.
func SaveFromPool(volume, path string) string {
	return fmt.Sprintf("its files are in the pool as of its last checkpoint, so list them with trinas rescue list %s %s, "+
		"and save them with trinas rescue copy; only then run trinas volume delete %[2]s", path, volume)
}

func (sv *Supervisor) openVolume(info cluster.Volume) error {
	p, dir, err := sv.locate(&info)
	if err != nil {
		return err
	}
	if err := sv.unparkLog(info.ID); err != nil {
		return err
	}
	fsys := dir.Sub(datadir.VolumeDir(info.ID))
	founders := info.Founders
	if founders == nil {
		founders = info.Replicas
	}
	made := volume.Info{ID: info.ID, Name: info.Name, Created: info.Created}
	// Make would load an existing table only to check its ID, which doubles the time of a start.
	exists := func() bool { _, err := fsys.Stat(volume.CheckpointFile); return err == nil }
	// Unlike the data directory, a named pool outlasts the loss of the log.
	outlastedLog := !p.IsDefault() && !sv.hasLog(info.ID) && sv.HasLostState(uint64(info.ID))
	inherited := !p.IsDefault() && !isMissing(fsys, inheritedFile)
	if inherited && len(info.Replicas) == 1 {
		return fmt.Errorf("its only replica was the replaced node's, and is here without that node's log: %s", SaveFromPool(info.Name, p.Path()))
	}
	if sv.IsRebuilding(info.ID) || slices.Contains(info.Joined, sv.Self) || outlastedLog && len(info.Replicas) > 1 {
		// This node may have been a member before and forgotten its vote. The replica therefore
		// starts empty, and does not participate until it has received everything from the others,
		// including its configuration.
		if err = sv.endRemoval(info.ID, fsys); err == nil && !exists() {
			err = volume.MakeEmpty(fsys, made)
		}
	} else if !exists() {
		if err = sv.checkLogIsComplete(info.ID, fsys); err == nil {
			err = volume.Make(fsys, made, group.Configuration(founders...))
		}
	}
	if err != nil {
		return fmt.Errorf("make the replica: %w", err)
	}
	// Sync VolumeDir too. The previous process may have stopped between renaming a checkpoint and
	// syncing the directory, and the log is truncated based on that checkpoint.
	for _, name := range []string{datadir.VolumeDir(info.ID), datadir.VolumesDir, "."} {
		if err := dir.SyncDir(name); err != nil {
			return fmt.Errorf("make the replica: %w", err)
		}
	}
	vol, err := volume.Open(fsys, sv.VolumeOptions(info.ID, p))
	if err != nil {
		return fmt.Errorf("open the replica: %w", err)
	}
	if found := vol.Info(); found.ID != info.ID {
		return errors.Join(fmt.Errorf("open the replica: %s holds another volume, %q (%d): move that directory away",
			fsys.Path("."), found.Name, found.ID), vol.Close())
	}
	if index, _ := vol.Applied(); (outlastedLog || inherited) && index > 1 {
		// The objects are ahead of the checkpoint, and the local log no longer covers that.
		end, err := vol.BeginResync(sv.Context())
		if end(); err != nil {
			return errors.Join(err, vol.Close())
		}
	}
	if inherited {
		if err := takeInherited(fsys); err != nil {
			return errors.Join(err, vol.Close())
		}
	}
	if err := sv.openGroup(uint64(info.ID), info.Name, vol, p, dir); err != nil {
		return errors.Join(err, vol.Close())
	}
	if index, _ := vol.Applied(); index == 1 && founders[0] == sv.Self {
		sv.Replicas.Get(uint64(info.ID)).CampaignNow() // a new volume need not wait for an election time-out
	}
	return nil
}

// checkLogIsComplete returns an error unless the log can restore a replica that has no checkpoint.
// A new, empty checkpoint would otherwise take the place of the lost one, and make the volume look
// empty to trinas rescue.
func (sv *Supervisor) checkLogIsComplete(id volume.ID, fsys disk.FS) error {
	const firstEntry = 2 // volume.Make writes a checkpoint at index 1
	first, err := sv.WAL.Group(uint64(id)).FirstIndex()
	if err != nil || first <= firstEntry {
		return err
	}
	return fmt.Errorf("%w: the checkpoint %s is missing, and the log begins at entry %d",
		volume.ErrDamaged, fsys.Path(volume.CheckpointFile), first)
}

// dropFailed closes a replica whose disk has failed. This node's operations then go to the other
// replicas.
func (sv *Supervisor) dropFailed(g *Replica) {
	if sv.Replicas.Get(g.ID) != g {
		return
	}
	sv.withdraw(g)
	err := g.Failure()
	if errors.Is(err, group.ErrLostEnd) {
		sv.LogTailLost(g.ID)
	}
	sv.setFailed(volume.ID(g.ID), err)
}
