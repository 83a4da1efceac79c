package local

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
)

// No file records the pool of a replica: it is where its checkpoint is. The volume's setting only says
// where a new replica is created, and where an existing one is to move (poolmove.go).
//
//	the checkpoint is in       the log has the replica   so
//	one available pool         yes                       it is opened there
//	one available pool         no                        the same, unless this node has left the volume
//	                                                     while that pool was away: then it is deleted
//	one pool, as inherited     no                        it is opened there (inherit.go)
//	several available pools    either                    the newest one that fits the log is opened, and
//	                                                     the others are deleted
//	none                       no                        it is created in the volume's pool
//	none                       yes                       it waits for any unavailable pool, or is damaged
//
// The copy of a move has datadir.ArrivingFile, and does not count in that table. It becomes the replica only
// if all pools are available, and none has another checkpoint.

// PoolsOfReplicas returns the pool of each replica that is not in the default one.
func (sv *Supervisor) PoolsOfReplicas() map[volume.ID]string {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	named := maps.Clone(sv.poolOf)
	maps.DeleteFunc(named, func(_ volume.ID, name string) bool { return name == pool.Default })
	return named
}

// locate returns the pool in which to open the replica of v, and its directory.
func (sv *Supervisor) locate(v *cluster.Volume) (*pool.Pool, *pool.Dir, error) {
	name, err := sv.choosePool(v)
	if name != "" {
		sv.mu.Lock()
		sv.poolOf[v.ID] = name
		sv.mu.Unlock()
	}
	if err != nil {
		return nil, nil, err
	}
	p := sv.Pools.Named(name)
	if p == nil {
		return nil, nil, &pool.Unavailable{Pool: name, Cause: fmt.Sprintf("node %s does not have it: run trinas pool add %s DIRECTORY there", sv.Name, name)}
	}
	dir, err := p.Dir()
	return p, dir, err
}

// choosePool implements the table above. It returns a name with an error if the replica waits for that pool.
func (sv *Supervisor) choosePool(v *cluster.Volume) (string, error) {
	wanted := pool.Of(v)
	if len(sv.Pools.List()) == 1 && wanted == pool.Default {
		return wanted, nil
	}
	found, err := sv.search(v)
	if err != nil {
		return "", err
	}
	if len(found.all) > 1 {
		// A sweep deletes second copies only while the replica is open, so an earlier one may have kept them.
		for _, p := range found.all {
			p.NeedsSweep.Store(true)
		}
	}
	switch {
	case len(found.holders) > 0:
		newest, err := sv.keepNewest(v, found.holders)
		if err != nil {
			return "", err
		}
		return newest.Name, nil
	case len(found.leaving) > 0 && len(found.unavailable) == 0 && sv.hasLog(v.ID):
		return found.leaving[0].Name, nil // endRemoval finishes that
	case len(found.arriving) > 0 && len(found.unavailable) == 0:
		return sv.finishSwitch(v, found.arriving)
	}
	sv.mu.RLock()
	likely := cmp.Or(sv.poolOf[v.ID], wanted)
	sv.mu.RUnlock()
	isNew := len(found.arriving) == 0 && !sv.hasLog(v.ID)
	if isNew {
		likely = wanted
	}
	// The error is that of the search, because a pool that has returned since must not be taken for empty.
	switch i := slices.IndexFunc(found.unavailable, func(u *pool.Unavailable) bool { return u.Pool == likely }); {
	case i >= 0:
		return likely, found.unavailable[i]
	case isNew || len(found.unavailable) == 0:
		return likely, nil
	}
	return found.unavailable[0].Pool, found.unavailable[0]
}

// searchResult says what the pools have of one replica.
type searchResult struct {
	all         []*pool.Pool // have its directory, whatever is in it
	holders     []*pool.Pool // have its checkpoint
	arriving    []*pool.Pool // have the copy of a move
	leaving     []*pool.Pool // have the remains of a removal
	unavailable []*pool.Unavailable
}

// search looks for v's replica in all pools. It deletes the copy of a membership that has ended, because
// that replica's votes went with its log.
func (sv *Supervisor) search(v *cluster.Volume) (found searchResult, _ error) {
	hasLeft := !sv.hasLog(v.ID) && (sv.IsRebuilding(v.ID) || slices.Contains(v.Joined, sv.Self) && !sv.HasLostState(uint64(v.ID)))
	for _, p := range sv.Pools.List() {
		var names []string
		dir, err := p.Dir()
		if err == nil {
			names, err = dir.ListUnlessStalled(datadir.VolumeDir(v.ID))
		}
		if err == nil {
			found.all = append(found.all, p)
		}
		switch unavailable, _ := errors.AsType[*pool.Unavailable](err); {
		case unavailable != nil:
			found.unavailable = append(found.unavailable, unavailable)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			// A disk that is failing must not keep the replicas in other pools from opening.
			found.unavailable = append(found.unavailable, &pool.Unavailable{Pool: p.Name, Cause: err.Error()})
		case !slices.Contains(names, volume.CheckpointFile):
			if slices.Contains(names, leavingFile) {
				found.leaving = append(found.leaving, p)
			}
		case slices.Contains(names, inheritedFile) && !sv.hasLog(v.ID) && !slices.Contains(names, datadir.ArrivingFile):
			found.holders = append(found.holders, p)
		case hasLeft && !p.IsDefault() || slices.Contains(names, inheritedFile):
			if err := discard(p, dir, v.ID); err != nil {
				return found, err
			}
		case slices.Contains(names, datadir.ArrivingFile):
			found.arriving = append(found.arriving, p)
		default:
			found.holders = append(found.holders, p)
		}
	}
	return found, nil
}

// finishSwitch makes the copy of an interrupted move the replica, and returns its pool.
func (sv *Supervisor) finishSwitch(v *cluster.Volume, arriving []*pool.Pool) (string, error) {
	newest, err := sv.keepNewest(v, arriving)
	if err != nil {
		return "", err
	}
	for _, p := range sv.Pools.List() {
		dir, err := p.Dir()
		if err == nil { // the old checkpoint must not come back after a power cut
			err = dir.SyncDir(datadir.VolumeDir(v.ID))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	dir, err := newest.Dir()
	if err != nil {
		return "", err
	}
	return newest.Name, dir.Remove(datadir.VolumeDir(v.ID) + "/" + datadir.ArrivingFile) // openVolume syncs that
}

// keepNewest chooses among the copies that a returning pool has left.
func (sv *Supervisor) keepNewest(v *cluster.Volume, holders []*pool.Pool) (*pool.Pool, error) {
	if len(holders) == 1 {
		return holders[0], nil
	}
	log := sv.WAL.Group(uint64(v.ID))
	first, err := log.FirstIndex()
	last, err2 := log.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	indexes := map[*pool.Pool]uint64{}
	for _, p := range holders {
		if indexes[p], err = checkpointIndex(p, v.ID); err != nil {
			return nil, err
		}
	}
	rank := func(p *pool.Pool) []uint64 {
		is := map[bool]uint64{true: 1}
		return []uint64{is[first <= indexes[p]+1 && indexes[p] <= last], indexes[p], is[p.Name == pool.Of(v)]}
	}
	return slices.MaxFunc(holders, func(a, b *pool.Pool) int { return slices.Compare(rank(a), rank(b)) }), nil
}

func checkpointIndex(p *pool.Pool, id volume.ID) (uint64, error) {
	dir, err := p.Dir()
	if err != nil {
		return 0, err
	}
	vol, err := volume.Open(dir.Sub(datadir.VolumeDir(id)), volume.Options{})
	if err != nil {
		return 0, err
	}
	index, _ := vol.Applied()
	return index, vol.Close()
}
