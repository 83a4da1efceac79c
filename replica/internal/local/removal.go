package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// leavingFile marks the directory of a replica that is being removed.
const leavingFile = "leaving"

// removeVolume closes and removes this node's replica of a volume that was deleted or has moved
// away.
func (sv *Supervisor) removeVolume(g *Replica) {
	sv.withdraw(g)
	sv.removeData(volume.ID(g.ID), g.Name)
}

// removeData removes the local data of a volume that is no longer assigned to this node, and logs
// the result.
func (sv *Supervisor) removeData(id volume.ID, name string) {
	if err := sv.removeReplica(id); err != nil {
		sv.Log.Error("cannot remove the data of a volume that is not kept here any more; they take space until the "+
			"agent is started again", "event", "replica-not-removed", "volume", name, "err", err)
		return
	}
	sv.Log.Info("volume is not kept on this node any more", "event", "replica-removed", "volume", name)
}

// removeReplica removes the local data of a volume, in this order:
//   - It makes the cluster state durable, which no longer assigns the volume to this node. After a
//     restart with an older state, the node would create the replica again as a founder that has
//     forgotten its vote.
//   - It removes the checkpoint, so that the remains after a crash cannot be mistaken for a
//     replica.
//   - It removes the log, and then the remaining files.
//
// Until the log is gone, leavingFile distinguishes such remains from a replica that has lost its
// checkpoint.
func (sv *Supervisor) removeReplica(id volume.ID) error {
	if err := sv.Cluster.Save(); err != nil {
		return err
	}
	dir := datadir.VolumeDir(id)
	if _, err := sv.Disk.Stat(dir); err == nil {
		if err := disk.ReplaceFile(sv.Disk, dir+"/"+leavingFile, nil); err != nil {
			return err
		}
	}
	if err := volume.Forget(sv.Disk.Sub(dir)); err != nil {
		return err
	}
	if err := sv.forgetLog(id); err != nil {
		return err
	}
	if err := sv.Disk.RemoveAll(dir); err != nil {
		return err
	}
	return sv.Disk.SyncDir(datadir.VolumesDir)
}

// endRemoval finishes a removal that a crash interrupted, before a new replica is created in the
// same directory. Without leavingFile, a log without a checkpoint is reported as damage, because a
// member that started from scratch would have forgotten its vote.
func (sv *Supervisor) endRemoval(id volume.ID, fsys disk.FS) error {
	there := func(name string) bool {
		_, err := fsys.Stat(name)
		return !errors.Is(err, fs.ErrNotExist)
	}
	switch {
	case there(volume.CheckpointFile) && there(leavingFile): // nothing was removed yet: cancel it
		if err := fsys.Remove(leavingFile); err != nil {
			return err
		}
		return fsys.SyncDir(".")
	case there(volume.CheckpointFile):
		return nil
	case there(leavingFile):
		return sv.removeReplica(id)
	}
	g := sv.WAL.Group(uint64(id))
	if last, err := g.LastIndex(); err != nil || last > 0 || g.HardState() != nil {
		return errors.Join(err, fmt.Errorf("%w: there is no checkpoint %s, but the log has entries of this replica", volume.ErrDamaged, fsys.Path(volume.CheckpointFile)))
	}
	return nil
}

// forgetLog removes a volume's state from the log, and returns once the removal is durable.
func (sv *Supervisor) forgetLog(id volume.ID) error {
	gone := make(chan error, 1)
	sv.WAL.Group(uint64(id)).Remove(func(err error) { gone <- err })
	return <-gone
}

// Sweep removes the remains that a crash has left of replicas no longer assigned to this node. It
// needs the current cluster state, because a volume that is absent from a stale state may be a new
// one.
func (sv *Supervisor) Sweep(ctx context.Context) (done bool) {
	g := sv.Replicas.Get(cluster.Group)
	if g == nil || sv.Recovering() {
		return false
	}
	left := map[volume.ID]bool{}
	names, err := sv.Disk.List(datadir.VolumesDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		sv.Log.Error("cannot look for what is left of former replicas", "event", "replica-not-removed", "path", sv.Disk.Path(datadir.VolumesDir), "err", err)
		return true
	}
	for _, name := range names {
		if id, err := strconv.ParseUint(name, 16, 64); err == nil && datadir.VolumeDir(volume.ID(id)) == datadir.VolumesDir+"/"+name {
			left[volume.ID(id)] = true
		}
	}
	for _, id := range sv.WAL.Groups() {
		left[volume.ID(id)] = true
	}
	delete(left, cluster.Group)
	// Catch up only after listing, so that the state includes every replica that was listed.
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	if err := g.CatchUp(ctx); err != nil {
		return false
	}
	s := sv.Cluster.State()
	for id := range left {
		if v := s.VolumeByID(id); v != nil && (slices.Contains(v.Replicas, sv.Self) || slices.Contains(v.Leaving, sv.Self)) ||
			sv.Replicas.Get(uint64(id)) != nil {
			continue
		}
		if sv.IsRebuilding(id) {
			continue // leaveRebuilds handles it
		}
		if err := sv.removeReplica(id); err != nil {
			sv.Log.Error("cannot remove what is left of a former replica", "event", "replica-not-removed", "path", sv.Disk.Path(datadir.VolumeDir(id)), "err", err)
		}
	}
	return true
}
