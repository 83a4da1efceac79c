package local

import (
	"errors"
	"fmt"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/pool"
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
// checkpoint. What a stalled or unavailable pool holds is removed when that is back (sweep.go).
func (sv *Supervisor) removeReplica(id volume.ID) error {
	if err := sv.Cluster.Save(); err != nil {
		return err
	}
	name := datadir.VolumeDir(id)
	holders := map[*pool.Pool]*pool.Dir{}
	for p, dir := range sv.Pools.Available {
		if _, err := dir.ListUnlessStalled(name); pool.IsUnavailable(err) {
			p.NeedsSweep.Store(true)
		} else if p.IsDefault() || !errors.Is(err, fs.ErrNotExist) {
			holders[p] = dir
		}
	}
	inHolders := func(do func(*pool.Pool, *pool.Dir) error) error {
		for _, p := range sv.Pools.List() {
			if dir := holders[p]; dir != nil {
				if err := do(p, dir); err != nil && !pool.IsUnavailable(err) {
					return err
				}
			}
		}
		return nil
	}
	if err := inHolders(func(_ *pool.Pool, dir *pool.Dir) error { return beginRemoval(dir, name) }); err != nil {
		return err
	}
	if err := sv.forgetLog(id); err != nil {
		return err
	}
	if err := inHolders(func(p *pool.Pool, dir *pool.Dir) error { return discard(p, dir, id) }); err != nil {
		return err
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	delete(sv.poolOf, id)
	return nil
}

// beginRemoval marks a replica's directory, if there is one, and removes its checkpoint.
func beginRemoval(dir disk.FS, name string) error {
	if _, err := dir.Stat(name); err == nil {
		if err := disk.ReplaceFile(dir, name+"/"+leavingFile, nil); err != nil {
			return err
		}
	}
	return volume.Forget(dir.Sub(name))
}

// endRemoval finishes a removal that a crash interrupted, before a new replica is created in the
// same directory. Without leavingFile, a log without a checkpoint is reported as damage, because a
// member that started from scratch would have forgotten its vote.
func (sv *Supervisor) endRemoval(id volume.ID, fsys disk.FS) error {
	there := func(name string) bool { return !isMissing(fsys, name) }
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
	if sv.hasLog(id) {
		return fmt.Errorf("%w: there is no checkpoint %s, but the log has entries of this replica", volume.ErrDamaged, fsys.Path(volume.CheckpointFile))
	}
	return nil
}

// hasLog reports whether the log has entries or a vote of a volume's replica.
func (sv *Supervisor) hasLog(id volume.ID) bool {
	g := sv.WAL.Group(uint64(id))
	last, err := g.LastIndex()
	return err != nil || last > 0 || g.HardState() != nil
}

// forgetLog removes a volume's state from the log, and returns once the removal is durable.
func (sv *Supervisor) forgetLog(id volume.ID) error {
	if err := sv.WAL.DropParked(uint64(id)); err != nil {
		return err
	}
	gone := make(chan error, 1)
	sv.WAL.Group(uint64(id)).Remove(func(err error) { gone <- err })
	return <-gone
}
