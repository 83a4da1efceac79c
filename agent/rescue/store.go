// Package rescue reads the data directory and the pools of a stopped node, without a cluster or an
// agent. It lists, copies and serves the files in the node's replicas.
//
// It must never change the directory, so the writes of the log replay go to an overlay. It must
// never present an entry as committed, or data as a file's contents, unless that is certain.
//
// Floor 5.
package rescue

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strconv"
	"sync"

	"trinas/agent/datadir"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Options say how to read a data directory.
type Options struct {
	// Uncommitted also replays entries that the node had in its log but did not know to be
	// committed: the cluster may have refused them to their clients, or replaced them.
	Uncommitted bool
	// WithoutLog reads the last checkpoints alone, for a log that is damaged. Files then have
	// the names, sizes and owners of the checkpoint, over bytes that may be newer or gone.
	WithoutLog bool
	// Scratch is the directory for changed blocks, at most about as many bytes as the log has.
	// "": the system's directory for temporary files.
	Scratch string
	Log     *slog.Logger
	// Pools says where the node's named pools are. nil: at the paths that the node has recorded.
	Pools *PoolSearch
}

// Store is an open data directory. Safe for concurrent reading once Open has returned.
type Store struct {
	Dir string
	// PoolAlone is the directory of a pool that is read without its data directory, or "". WithoutLog is
	// set then, and also by Options.WithoutLog.
	PoolAlone  string
	WithoutLog bool
	// MissingPools are the node's named pools that cannot be read.
	MissingPools []MissingPool

	volumes []*Volume
	lock    *datadir.Lock
	sources []*source // the data directory first, if there is one
	log     *wal.Log
}

// Volume is one replica of a data directory.
type Volume struct {
	Dir  string // its directory's name: the volume's id in hexadecimal
	Name string // "" when it could not be read; Dir when a salvage has not found it
	Pool string // the named pool that holds it, or ""
	// Err says why the volume cannot be read; everything below is then zero.
	Err error

	Checkpoint uint64 // log index that the last checkpoint holds
	Committed  uint64 // last log index that is known to be committed
	Last       uint64 // last log index that the node has
	Applied    uint64 // log index that is shown
	Files      uint64
	UsedBytes  uint64
	Unfinished bool // a resync of this replica stopped half-way, or before the log behind it had arrived
	// Salvage is nil unless the checkpoint or the table file is damaged.
	Salvage *Salvage

	mayLackBlocks bool // entries that are not shown may have freed blocks of the files that are
	replica       *volume.Volume
	files         *Overlay // the volume's directory
	refused       *refusedBlocks
}

// ChecksumsUnreadable reports whether a read has met a bad sector in one of the volume's checksum
// files. Bytes without a checksum are then a sign of damage.
func (v *Volume) ChecksumsUnreadable() bool {
	return v.files != nil && v.files.hasUnreadable(volume.ChecksumDir)
}

// Uncommitted is how many entries the node holds beyond what it knew to be committed.
func (v *Volume) Uncommitted() uint64 {
	if v.Last <= v.Committed {
		return 0
	}
	return v.Last - v.Committed
}

// Open locks dir against agents, opens its log and replays over every volume's checkpoint the
// entries that are committed or may have been applied. A volume that cannot be read has Err set and does not hinder the others.
// dir may also be a named pool, which is then read without a log.
func Open(dir string, opt Options) (*Store, error) {
	lock, err := datadir.Shared(dir)
	if errors.Is(err, datadir.ErrInUse) {
		return nil, fmt.Errorf("%w: an agent runs on it: stop it first (systemctl stop trinas.socket trinas.service)", err)
	}
	if err != nil {
		return nil, err
	}
	s, err := OpenFS(disk.OS(dir), opt)
	if err != nil {
		return nil, errors.Join(err, lock.Release())
	}
	s.Dir, s.lock = dir, lock
	return s, nil
}

// OpenFS is Open of a data directory that no agent can be using.
func OpenFS(base disk.FS, opt Options) (*Store, error) {
	s := &Store{Dir: base.Path(".")}
	if err := s.open(base, opt); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Store) open(base disk.FS, opt Options) (err error) {
	m, _ := replica.Inspect(base) // whatever else is wrong with a directory, its volumes may be read
	if m.Witness {
		return fmt.Errorf("%s is that of witness %s, which has no data of volumes: rescue them on a node with data", s.Dir, m.Node)
	}
	if err := s.findSources(base, m, opt); err != nil {
		return err
	}
	if !s.WithoutLog {
		s.log, err = wal.Open(s.sources[0].overlay.Sub(replica.LogDir), wal.Options{}, opt.Log)
		if err != nil {
			return fmt.Errorf("%w (--without-log reads the last checkpoints alone)", err)
		}
	}
	holders, err := s.listVolumes()
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(holders)) {
		v := &Volume{Dir: name, refused: &refusedBlocks{}}
		v.Err = v.open(s, holders[name], opt)
		s.volumes = append(s.volumes, v)
	}
	s.addMissingVolumes(m, holders)
	slices.SortStableFunc(s.volumes, func(a, b *Volume) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

func (v *Volume) open(s *Store, holders []*source, opt Options) error {
	n, err := strconv.ParseUint(v.Dir, 16, 64)
	id := volume.ID(n)
	dir := replica.VolumeDir(id)
	if err != nil || path.Base(dir) != v.Dir {
		return fmt.Errorf("%q is not a volume's id in 16 hexadecimal digits", v.Dir)
	}
	var log *wal.Group
	if s.log != nil {
		log = s.log.Group(n)
		parked, err := s.log.OpenParked(n)
		if err != nil {
			return fmt.Errorf("%w (--without-log reads the last checkpoint alone)", err)
		}
		if parked != nil {
			defer parked.Close()
			log = parked.Group(n)
		}
	}
	from := newest(id, holders, log, opt)
	v.Pool = from.pool
	// Without peers, the replay would give a checksum to whatever it finds around a partial write.
	options := volume.Options{Rescue: v.suspect(opt.Log), Log: opt.Log, HasPeers: func() bool { return true }}
	v.files = from.overlay.sub(dir)
	err = v.openReplica(id, v.files, from.base.Sub(dir), log, options)
	if err != nil {
		return err
	}
	info := v.replica.Info()
	if info.ID != id {
		return fmt.Errorf("%s holds volume %016x: it was moved here by hand", from.overlay.Path(dir), uint64(info.ID))
	}
	v.Name = cmp.Or(info.Name, v.Dir)
	if v.Unfinished, err = v.replica.Unfinished(); err != nil {
		return err
	}
	if from.isArriving(id) && (len(s.MissingPools) > 0 || s.PoolAlone != "") {
		v.Unfinished = true // the replica may have continued in another pool
	}
	v.Checkpoint, _ = v.replica.Applied()
	v.Committed, v.Last, v.Applied = v.Checkpoint, v.Checkpoint, v.Checkpoint
	// An incomplete table takes its blocks from the objects, so their zeros are no sign of a loss.
	if v.mayLackBlocks = !v.Incomplete(); log != nil && !v.Incomplete() {
		if err := v.replay(log, from.base.Sub(dir), opt.Uncommitted); err != nil {
			return fmt.Errorf("volume %q: %w", v.Name, err)
		}
		v.replica.MarkConsistent(0) // checksums count from now on
	}
	stats := v.replica.Stat()
	v.Files, v.UsedBytes = uint64(stats.Files), stats.UsedBytes
	return nil
}

// suspect tells, once for each file, that a block has another checksum than it should have.
func (v *Volume) suspect(log *slog.Logger) func(*volume.BadBlock) {
	var told sync.Map
	return func(bad *volume.BadBlock) {
		if bad.Unverified() {
			return
		}
		if _, again := told.LoadOrStore(bad.File, true); !again {
			log.Warn("this file has bytes that its disk has changed or cannot read, or that are newer than what is shown: compare it with another node's",
				"event", "rescue-changed", "volume", v.Name, "path", v.replica.Path(bad.File), "offset", bad.Offset)
		}
	}
}

// Volumes lists the replicas, by name; those that cannot be read come first.
func (s *Store) Volumes() []*Volume { return s.volumes }

// Volume finds a readable volume by its name, or a salvaged one by its directory's name too.
func (s *Store) Volume(name string) (*Volume, error) {
	var unread error
	var salvaged *Volume // its name may be damaged, and must not hide an intact volume
	for _, v := range s.volumes {
		if v.Err == nil && v.Salvage == nil && v.Name == name {
			return v, nil
		}
		if v.Err == nil && v.Salvage != nil && (v.Name == name || v.Dir == name) {
			salvaged = v
		}
		if v.Err != nil && (v.Name == name || v.Dir == name) {
			unread = v.Err
		}
	}
	if salvaged != nil {
		return salvaged, nil
	}
	if unread != nil {
		return nil, unread
	}
	if len(s.MissingPools) > 0 {
		return nil, fmt.Errorf("volume %q is in no pool that can be read: %w: %w", name, fs.ErrNotExist, s.MissingPools[0])
	}
	return nil, fmt.Errorf("%s holds no volume %q: %w: trinas rescue list shows which it holds", s.Dir, name, fs.ErrNotExist)
}

// Close returns everything back. It may be called twice.
func (s *Store) Close() error {
	var errs []error
	for _, v := range s.volumes {
		if v.replica != nil {
			errs = append(errs, v.replica.Close())
			v.replica = nil
		}
	}
	if s.log != nil {
		errs = append(errs, s.log.Close())
		s.log = nil
	}
	for _, from := range s.sources {
		errs = append(errs, from.overlay.Close())
	}
	s.sources = nil
	if s.lock != nil {
		errs = append(errs, s.lock.Release())
		s.lock = nil
	}
	return errors.Join(errs...)
}
