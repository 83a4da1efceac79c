package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
)

// This file deletes the files of former replicas. That may take minutes on a hard disk, so the goroutine
// of Run only renames their directory, and each pool's own goroutine deletes it.

// tempSuffix ends the name of a directory in RebuildsDir that is no replica: either it is to be deleted,
// or a move between pools is filling it.
const tempSuffix = ".temp"

// newTempDir returns an unused name for such a directory.
func newTempDir(id volume.ID) string {
	return fmt.Sprintf("%s.%016x%s", rebuildDir(id), env.RandomID(), tempSuffix)
}

// discard durably takes a volume's directory out of a pool, if there is one.
func discard(p *pool.Pool, dir *pool.Dir, id volume.ID) error {
	defer p.NeedsPurge.Store(true)
	err := moveDurably(dir, datadir.VolumeDir(id), newTempDir(id))
	if disk.IsNoSpace(err) {
		err = errors.Join(dir.RemoveAll(datadir.VolumeDir(id)), dir.SyncDir(datadir.VolumesDir))
	}
	return err
}

// Tidy deletes what a pool holds of former replicas. Call it periodically, in the pool's own goroutine.
func (sv *Supervisor) Tidy(ctx context.Context, p *pool.Pool) {
	dir, err := p.Dir()
	if err != nil {
		return
	}
	if p.NeedsPurge.Swap(false) {
		sv.logLeftover(dir, datadir.RebuildsDir, sv.purge(p, dir))
	}
	if p.NeedsSweep.Swap(false) && !sv.sweep(ctx, p, dir) {
		p.NeedsSweep.Store(true)
	}
}

func (sv *Supervisor) logLeftover(dir *pool.Dir, name string, err error) {
	if err != nil && !pool.IsUnavailable(err) {
		sv.Log.Error("cannot remove what is left of a former replica", "event", "replica-not-removed", "path", dir.Path(name), "err", err)
	}
}

// purge deletes a pool's temporary directories, and in a named pool the old copies of finished rebuilds.
func (sv *Supervisor) purge(p *pool.Pool, dir *pool.Dir) error {
	names, err := dir.List(datadir.RebuildsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		name = datadir.RebuildsDir + "/" + name
		isTemp := strings.HasSuffix(name, tempSuffix)
		if isTemp && !sv.isMoveTarget(name) || !isTemp && !p.IsDefault() && isMissing(sv.Disk, name+"/"+rebuildFile) {
			err = errors.Join(err, dir.RemoveAll(name))
		}
	}
	return err
}

// sweep removes what a crash or the absence of a pool has left: replicas that are no longer assigned to
// this node, and second copies. It needs the current cluster state, because a volume that is absent
// from a stale state may be a new one. It returns false if it should be tried again.
func (sv *Supervisor) sweep(ctx context.Context, p *pool.Pool, dir *pool.Dir) (done bool) {
	g := sv.Replicas.Get(cluster.Group)
	if g == nil || sv.Recovering() {
		return false
	}
	left, err := volumesIn(dir)
	if err != nil {
		sv.logLeftover(dir, datadir.VolumesDir, err)
		return true
	}
	if p.IsDefault() {
		for _, id := range sv.WAL.Groups() {
			left[volume.ID(id)] = true
		}
	}
	delete(left, cluster.Group)
	// Catch up only after listing, so that the state includes every replica that was listed.
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	return g.CatchUp(ctx) == nil && sv.Exclusive(ctx, func() error {
		s := sv.Cluster.State()
		for _, id := range slices.Sorted(maps.Keys(left)) {
			switch open := sv.Replicas.OfVolume(id); {
			case open != nil && open.Pool != p:
				sv.logLeftover(dir, datadir.VolumeDir(id), discard(p, dir, id))
			case open == nil && !p.IsDefault() && awaitsReplacement(&s, id, dir):
				sv.keepsInherited.Store(true)
			case open == nil && !sv.isAssigned(s.VolumeByID(id)) && !sv.IsRebuilding(id):
				sv.logLeftover(dir, datadir.VolumeDir(id), sv.removeReplica(id))
			}
		}
		return nil
	}) == nil
}

// volumesIn returns the volumes that have a directory in a pool.
func volumesIn(dir disk.FS) (map[volume.ID]bool, error) {
	names, err := dir.List(datadir.VolumesDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	ids := map[volume.ID]bool{}
	for _, name := range names {
		if id, err := strconv.ParseUint(name, 16, 64); err == nil && datadir.VolumeDir(volume.ID(id)) == datadir.VolumesDir+"/"+name {
			ids[volume.ID(id)] = true
		}
	}
	return ids, nil
}
