// Package diskspace measures the free space of each pool and of the log, and keeps their ballast.
//
// A volume can accept as much data as a majority of its replicas has free space for. A replica in a
// full pool counts as lost for operations that need space, but not for any others:
//
//   - With less free space than the reserve, the node reports that it is full, and transfers its
//     leaderships to nodes that have free space.
//   - With less than half the reserve, it drops each log entry that needs space and all entries
//     after it, as if they were lost in transit.
//
// Overwrites need no space, unless the file system is copy-on-write, the log has no space for them,
// or changes are already waiting in memory (group.NoWrites). Raft resends the dropped entries, so a
// node catches up once it has free space.
//
// Only a measurement may make a node count as full, because a full volume deletes its trash and
// restore points. A disk that fails or hangs keeps its last measurement. Floor 3.
package diskspace

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Config holds what a Monitor needs from the node.
type Config struct {
	*env.Env
	Replicas *local.Table
	Pools    *pool.Set
	WAL      *wal.Log // nil on a witness and on a diskless node

	ReserveBytes uint64 // with less free space, a pool counts as full
	SegmentBytes int64  // of the log
	TableBytes   int64  // the memory for the volumes' tables; 0: no limit
}

// Monitor knows the free space of one node. It measures what all pools share, which is the log and the
// memory for tables. Each pool has a Space of its own.
type Monitor struct {
	Config
	measured   atomic.Pointer[shared]
	spaces     sync.Map // *pool.Pool to *Space
	logBallast bool     // the log's ballast was created since space became free; only keepLogSpace uses it
}

// New returns a monitor that has taken its first measurement of the default pool.
func New(c Config) *Monitor {
	m := &Monitor{Config: c}
	m.measured.Store(&shared{})
	m.Of(c.Pools.Default()).Measure()
	return m
}

// Of returns the space of a pool. It never blocks.
func (m *Monitor) Of(p *pool.Pool) *Space {
	if s, known := m.spaces.Load(p); known {
		return s.(*Space)
	}
	fresh := &Space{m: m, pool: p}
	fresh.measured.Store(&measurement{})
	s, _ := m.spaces.LoadOrStore(p, fresh)
	return s.(*Space)
}

// Start measures, drains and watches periodically on a data node, until it closes. Each has its own
// goroutine for each pool, because writes depend on all of them.
func (m *Monitor) Start() {
	m.Pools.Every(measureEvery, func(_ context.Context, p *pool.Pool) { m.Of(p).Measure() })
	m.Pools.Every(env.MaintainEvery, func(_ context.Context, p *pool.Pool) {
		if m.Of(p).drain(); p.IsDefault() {
			m.keepLogSpace()
		}
	})
	m.Pools.Every(env.MaintainEvery, func(_ context.Context, p *pool.Pool) { m.Of(p).Watch() })
}

// measureEvery is the interval between measurements. The data written in one interval must be less
// than half of the reserve.
const measureEvery = 50 * time.Millisecond

// shared is one measurement of what all pools share.
type shared struct {
	log          disk.Space
	separateLog  bool   // the log is on another file system than the data directory
	logBytes     uint64 // space still available to the log
	logFull      bool   // the log has no space for guests' writes
	tablesFull   bool   // the tables have reached Config.TableBytes, so snapshots are refused
	tooManyFiles bool   // their files alone have, so new files are refused
}

// measureShared follows each measurement of the data directory, whose space is data.
func (m *Monitor) measureShared(data disk.Space) {
	s := &shared{log: data}
	if m.WAL != nil {
		m.measureLog(s, data)
	}
	files := 0
	for _, g := range m.Replicas.List() {
		if g.Volume != nil {
			files += g.Volume.Files()
		}
	}
	s.tablesFull = m.TableBytes > 0 && m.TableMemory() > m.TableBytes
	s.tooManyFiles = m.TableBytes > 0 && int64(files)*volume.FileMemoryBytes > m.TableBytes
	m.measured.Store(s)
}

// measureLog fills in the log's fields of s. A log device may be much smaller than the data device,
// so it counts as full only when the log cannot continue.
func (m *Monitor) measureLog(s *shared, data disk.Space) {
	s.log = m.spaceOf(m.Disk.Sub(datadir.LogDir), m.measured.Load().log)
	s.separateLog, s.logBytes, s.logFull = s.log.Device != data.Device, s.log.FreeBytes, m.WAL.Cramped()
	switch {
	case s.log.CopyOnWrite: // an existing segment reserves no space for overwrites
		s.logFull = s.logFull || s.logBytes < m.ReserveBytes/2
	case s.separateLog:
		s.logBytes += uint64(m.WAL.UnusedBytes())
		s.logFull = s.logFull || s.logBytes < 2*uint64(m.SegmentBytes)
	}
}

// spaceOf returns the space of a directory's file system, or last after an error.
func (m *Monitor) spaceOf(dir disk.FS, last disk.Space) disk.Space {
	s, err := dir.Space()
	if err == nil {
		return s
	}
	if !pool.IsUnavailable(err) {
		m.Log.Error("cannot see the free space of a directory", "event", "space-unknown", "path", dir.Path("."), "err", err)
	}
	return last
}

// keepLogSpace manages the log's spare space.
func (m *Monitor) keepLogSpace() {
	s, tight := m.measured.Load(), m.LogIsTight()
	m.WAL.KeepFreed(!tight || !s.log.CopyOnWrite)
	if tight {
		m.logBallast = false // the log may have used it
	} else if !m.logBallast && s.log.FreeBytes >= m.ReserveBytes+uint64(m.SegmentBytes) {
		m.logBallast = true
		if err := m.WAL.KeepBallast(); err != nil {
			m.Log.Debug("the log has no ballast", "err", err)
		}
	}
}

// LogIsTight reports whether the log is short of space and should retain as little as possible.
func (m *Monitor) LogIsTight() bool {
	s := m.measured.Load()
	return s.logFull || s.logBytes < max(m.ReserveBytes, 3*uint64(m.SegmentBytes))
}

// LogIsFull reports whether the log has no space for guests' writes.
func (m *Monitor) LogIsFull() bool { return m.measured.Load().logFull }

// TablesAreFull reports whether the volumes' tables have reached TableBytes.
func (m *Monitor) TablesAreFull() bool { return m.measured.Load().tablesFull }

// TableMemory estimates the memory that the tables of this node's replicas take, in bytes.
func (m *Monitor) TableMemory() (bytes int64) {
	for _, g := range m.Replicas.List() {
		if g.Volume != nil {
			bytes += g.Volume.TableMemory()
		}
	}
	return bytes
}
