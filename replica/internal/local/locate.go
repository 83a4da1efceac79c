package local

import (
	"cmp"
	"errors"
	"fmt"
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
//	several available pools    either                    the newest one that fits the log is opened, and
//	                                                     the others are deleted
//	none                       no                        it is created in the volume's pool
//	none                       yes                       it waits for any unavailable pool, or is damaged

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
	if err != nil {
		return nil, nil, err
	}
	sv.mu.Lock()
	sv.poolOf[v.ID] = name
	sv.mu.Unlock()
	p := sv.Pools.Named(name)
	if p == nil {
		return nil, nil, &pool.Unavailable{Pool: name, Cause: fmt.Sprintf("node %s does not have it: run trinas pool add %s DIRECTORY there", sv.Name, name)}
	}
	dir, err := p.Dir()
	return p, dir, err
}

// choosePool implements the table above.
func (sv *Supervisor) choosePool(v *cluster.Volume) (string, error) {
	wanted := pool.Of(v)
	if len(sv.Pools.List()) == 1 && wanted == pool.Default {
		return wanted, nil
	}
	holders, err := sv.holdersOf(v)
	switch {
	case err != nil:
		return "", err
	case len(holders) == 1:
		return holders[0].Name, nil
	case len(holders) > 1:
		return sv.keepNewest(v, holders)
	case !sv.hasLog(v.ID):
		return wanted, nil
	}
	sv.mu.RLock()
	likely := cmp.Or(sv.poolOf[v.ID], wanted)
	sv.mu.RUnlock()
	var unavailable []string
	for _, p := range sv.Pools.List() {
		if dir, err := p.Dir(); err != nil {
			unavailable = append(unavailable, p.Name)
		} else if !isMissing(dir, datadir.VolumeDir(v.ID)+"/"+leavingFile) {
			return p.Name, nil // endRemoval finishes that
		}
	}
	if len(unavailable) == 0 || slices.Contains(unavailable, likely) {
		return likely, nil
	}
	return unavailable[0], nil
}

// holdersOf returns the available pools that have a checkpoint of v's replica. It deletes the copy of a
// membership that has ended, because that replica's votes went with its log.
func (sv *Supervisor) holdersOf(v *cluster.Volume) (holders []*pool.Pool, err error) {
	hasLeft := !sv.hasLog(v.ID) && (sv.IsRebuilding(v.ID) || slices.Contains(v.Joined, sv.Self) && !sv.HasLostState(uint64(v.ID)))
	for p, dir := range sv.Pools.Available {
		switch {
		case isMissing(dir, datadir.VolumeDir(v.ID)+"/"+volume.CheckpointFile):
		case hasLeft && !p.IsDefault():
			err = errors.Join(err, discard(p, dir, v.ID))
		default:
			holders = append(holders, p)
		}
	}
	return holders, err
}

// keepNewest chooses among the copies that a crash in a move, or a returning pool, has left.
func (sv *Supervisor) keepNewest(v *cluster.Volume, holders []*pool.Pool) (string, error) {
	log := sv.WAL.Group(uint64(v.ID))
	first, err := log.FirstIndex()
	last, err2 := log.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return "", err
	}
	indexes := map[*pool.Pool]uint64{}
	for _, p := range holders {
		if indexes[p], err = checkpointIndex(p, v.ID); err != nil {
			return "", err
		}
	}
	rank := func(p *pool.Pool) []uint64 {
		is := map[bool]uint64{true: 1}
		return []uint64{is[first <= indexes[p]+1 && indexes[p] <= last], indexes[p], is[p.Name == pool.Of(v)]}
	}
	newest := slices.MaxFunc(holders, func(a, b *pool.Pool) int { return slices.Compare(rank(a), rank(b)) })
	for _, p := range holders {
		p.NeedsSweep.Store(true) // that deletes the others, once this one is open
	}
	return newest.Name, nil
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
