package rescue

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"time"

	"trinas/agent/internal/filesystem"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// This file finds a node's replicas in its data directory and in its named pools.

// poolWait is how long a pool's disk may take for its first answer. A hard disk may have to spin up.
const poolWait = 30 * time.Second

// PoolSearch says where to look for a node's named pools.
type PoolSearch struct {
	// Paths are tried before the recorded path, for disks that are mounted elsewhere now.
	Paths []string
	// Open returns the directory at a path. nil: that of this machine.
	Open func(path string) (disk.FS, error)
}

// source is a directory that holds replicas.
type source struct {
	pool    string // "" for the data directory, and for a pool that is read alone
	base    disk.FS
	overlay *Overlay
}

// isArriving reports whether a volume's directory is the copy of a move that may not have been completed.
func (from *source) isArriving(id volume.ID) bool {
	_, err := from.base.Stat(path.Join(replica.VolumeDir(id), replica.ArrivingFile))
	return err == nil
}

// MissingPool is a named pool that cannot be read.
type MissingPool struct {
	Name  string
	Cause error
}

// Error names the pool, the cause and the next step.
func (p MissingPool) Error() string {
	return fmt.Sprintf("pool %s cannot be read: %v; mount its disk, and add --pool-dir if that is elsewhere now", p.Name, p.Cause)
}

func volumesDir() string { return path.Dir(replica.VolumeDir(0)) }

// findSources finds the directories to read. m is what base says about its node.
func (s *Store) findSources(base disk.FS, m replica.Membership, opt Options) error {
	s.WithoutLog = opt.WithoutLog
	search := cmp.Or(opt.Pools, &PoolSearch{})
	info, err := base.Stat(volumesDir())
	switch {
	case replica.IsPoolDir(filepath.Base(s.Dir)):
		return s.addPoolAlone(base, opt)
	case (err != nil || !info.Dir) && len(m.Pools) == 0:
		names, _ := base.List(".") // the error below covers that
		switch names = slices.DeleteFunc(names, func(name string) bool { return !replica.IsPoolDir(name) }); len(names) {
		case 0:
			return fmt.Errorf("%s is not a trinas data directory: it has no directory %q", s.Dir, volumesDir())
		case 1:
			return s.addPoolAlone(base.Sub(names[0]), opt)
		}
		return fmt.Errorf("%s holds %d pools: name one of them, such as %s", s.Dir, len(names), base.Path(names[0]))
	case len(search.Paths) > 0 && len(m.Pools) == 0:
		return fmt.Errorf("%s names no pools, or cannot be read: to read a pool alone, give its directory instead of the data directory",
			base.Path(replica.IdentityFile))
	}
	if err := s.addSource("", base, opt); err != nil {
		return err
	}
	for _, p := range m.Pools {
		if dir, cause := search.find(p); cause != nil {
			s.MissingPools = append(s.MissingPools, MissingPool{p.Name, cause})
		} else if err := s.addSource(p.Name, dir, opt); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) addPoolAlone(dir disk.FS, opt Options) error {
	s.PoolAlone, s.WithoutLog = dir.Path("."), true
	if opt.Uncommitted {
		return fmt.Errorf("%s is a pool, which has no log: leave out --uncommitted, or name the node's data directory", s.Dir)
	}
	return s.addSource("", dir, opt)
}

func (s *Store) addSource(pool string, base disk.FS, opt Options) error {
	overlay, err := NewOverlay(base, opt.Scratch)
	if err == nil {
		s.sources = append(s.sources, &source{pool, base, overlay})
	}
	return err
}

// find returns a pool's subdirectory. The error is that of the path which the node has recorded.
func (s *PoolSearch) find(p replica.PoolPlace) (dir disk.FS, err error) {
	for _, at := range append(slices.Clone(s.Paths), p.Path) {
		if at = filepath.Clean(at); filepath.Base(at) == p.Dir {
			at = filepath.Dir(at)
		}
		parent := disk.OS(at)
		if s.Open != nil {
			if parent, err = s.Open(at); err != nil {
				continue
			}
		}
		if err = filesystem.LookForPool(parent, p.Dir, poolWait); err == nil {
			return parent.Sub(p.Dir), nil
		}
	}
	return nil, err
}

// listVolumes returns the sources that have a directory for each volume, by that directory's name.
func (s *Store) listVolumes() (holders map[string][]*source, err error) {
	holders = map[string][]*source{}
	for _, from := range s.sources {
		names, err := from.overlay.List(volumesDir())
		switch {
		case err == nil, errors.Is(err, fs.ErrNotExist):
		case from.pool == "":
			return nil, fmt.Errorf("list volumes: %w", err)
		default:
			s.MissingPools = append(s.MissingPools, MissingPool{from.pool, err})
		}
		for _, name := range names {
			holders[name] = append(holders[name], from)
		}
	}
	return holders, nil
}

// newest chooses among the copies that a move between pools has left, as the node would at its start.
// log is nil if it is not read.
func newest(id volume.ID, holders []*source, log *wal.Group, opt Options) *source {
	if len(holders) == 1 {
		return holders[0]
	}
	ranks := map[*source][]uint64{}
	for _, from := range holders {
		ranks[from] = rank(id, from, log, opt)
	}
	return slices.MaxFunc(holders, func(a, b *source) int { return slices.Compare(ranks[a], ranks[b]) })
}

// rank orders copies: the replica before the copy of a move, a finished one first, then one that the log
// continues, then the later checkpoint. A copy that cannot be opened has no rank.
func rank(id volume.ID, from *source, log *wal.Group, opt Options) []uint64 {
	overlay, err := NewOverlay(from.base.Sub(replica.VolumeDir(id)), opt.Scratch) // opening may write
	if err != nil {
		return nil
	}
	defer overlay.Close()
	v, err := volume.Open(overlay, volume.Options{Log: opt.Log})
	if err != nil {
		return nil
	}
	defer v.Close()
	index, term := v.Applied()
	unfinished, err := v.Unfinished()
	is := map[bool]uint64{true: 1}
	return []uint64{is[!from.isArriving(id)], is[err == nil && !unfinished], is[canReplay(log, index, term, index)], index}
}

// addMissingVolumes adds the node's volumes that belong in a pool which cannot be read.
func (s *Store) addMissingVolumes(m replica.Membership, found map[string][]*source) {
	for _, v := range m.Volumes {
		dir := path.Base(replica.VolumeDir(v.ID))
		i := slices.IndexFunc(s.MissingPools, func(p MissingPool) bool { return p.Name == v.Settings[cluster.PoolSetting] })
		if i >= 0 && found[dir] == nil && slices.Contains(v.Replicas, m.ID) {
			s.volumes = append(s.volumes, &Volume{Dir: dir, Name: v.Name, Pool: s.MissingPools[i].Name, Err: s.MissingPools[i], refused: &refusedBlocks{}})
		}
	}
}
