// Package diskspace measures the free space of the data directory and of the log, and keeps their
// ballast.
//
// A volume can accept as much data as a majority of its replicas has free space for. A node with a
// full disk counts as lost for operations that need space, but not for any others:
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
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Config holds what a Monitor needs from the node.
type Config struct {
	*env.Env
	Replicas *local.Table
	WAL      *wal.Log // nil on a witness and on a diskless node

	ReserveBytes uint64 // with less free space, the node counts as full
	SegmentBytes int64  // of the log
	TableBytes   int64  // the memory for the volumes' tables; 0: no limit
}

// Monitor knows the free space of one node.
type Monitor struct {
	Config
	measured atomic.Pointer[measurement]
	ballast  atomic.Bool // creating the ballast was tried since space became free

	lastShortage string // only Watch uses it
	logBallast   bool   // the log's ballast was created since space became free; only drain uses it
}

// New returns a monitor that has taken its first measurement.
func New(c Config) *Monitor {
	m := &Monitor{Config: c}
	m.Measure()
	return m
}

// Start measures and drains periodically on a data node, until it closes. Each has its own goroutine,
// because writes depend on both.
func (m *Monitor) Start() {
	m.Every(measureEvery, func(context.Context) { m.Measure() })
	m.Every(env.MaintainEvery, m.drain)
}

// reserveFiles is the number of inodes kept in reserve, capped at a 16th of all inodes.
const reserveFiles = 16384

// measurement is one measurement of the node's free space.
type measurement struct {
	free          group.FreeSpace
	data, log     disk.Space
	logBytes      uint64 // space still available to the log
	logFull       bool   // the log has no space for guests' writes
	tablesFull    bool   // the tables have reached Config.TableBytes, so snapshots are refused
	overflowBytes uint64 // size of the changes that wait in memory
}

// separateLog reports whether the log has a file system of its own.
func (s *measurement) separateLog() bool { return s.log.Device != s.data.Device }

// Measure measures the free space of the data directory and the log.
func (m *Monitor) Measure() {
	s := &measurement{data: m.spaceOf(m.Disk, m.last().data)}
	if s.log = s.data; m.WAL != nil {
		m.measureLog(s)
	}
	files := 0
	for _, g := range m.Replicas.List() {
		if g.Volume != nil {
			s.overflowBytes += uint64(g.Volume.Overflow())
			files += g.Volume.Files()
		}
	}
	s.free = group.FreeSpace(s.data.FreeBytes)&^group.FreeSpaceFlags | group.HoldsBack
	if s.logFull || s.overflowBytes > 0 || s.data.CopyOnWrite && s.data.FreeBytes < m.ReserveBytes/2 {
		s.free |= group.NoWrites
	}
	s.tablesFull = m.TableBytes > 0 && m.TableMemory() > m.TableBytes
	reserve := min(reserveFiles, s.data.TotalFiles/16)
	if s.data.FreeFiles < reserve || m.TableBytes > 0 && int64(files)*volume.FileMemoryBytes > m.TableBytes {
		s.free |= group.FewFiles
	}
	if s.data.FreeFiles < reserve/2 {
		s.free |= group.LastFiles
	}
	m.measured.Store(s)
}

// measureLog fills in the log's fields of s. A log device may be much smaller than the data device,
// so it counts as full only when the log cannot continue.
func (m *Monitor) measureLog(s *measurement) {
	s.log = m.spaceOf(m.Disk.Sub(datadir.LogDir), m.last().log)
	s.logBytes, s.logFull = s.log.FreeBytes, m.WAL.Cramped()
	switch {
	case s.log.CopyOnWrite: // an existing segment reserves no space for overwrites
		s.logFull = s.logFull || s.logBytes < m.ReserveBytes/2
	case s.separateLog():
		s.logBytes += uint64(m.WAL.UnusedBytes())
		s.logFull = s.logFull || s.logBytes < 2*uint64(m.SegmentBytes)
	}
}

// LogIsTight reports whether the log is short of space and should retain as little as possible.
func (m *Monitor) LogIsTight() bool {
	s := m.last()
	return s.logFull || s.logBytes < max(m.ReserveBytes, 3*uint64(m.SegmentBytes))
}

// spaceOf returns the space of a directory's file system, or last after an error.
func (m *Monitor) spaceOf(dir disk.FS, last disk.Space) disk.Space {
	s, err := dir.Space()
	if err != nil {
		m.Log.Error("cannot see the free space of the data directory", "event", "space-unknown", "path", dir.Path("."), "err", err)
		return last
	}
	return s
}

// measureEvery is the interval between measurements. The data written in one interval must be less
// than half of the reserve.
const measureEvery = 50 * time.Millisecond

// last returns the last measurement.
func (m *Monitor) last() *measurement {
	if s := m.measured.Load(); s != nil {
		return s
	}
	return &measurement{}
}

// Free returns the free space in the form that groups exchange.
func (m *Monitor) Free() group.FreeSpace { return m.last().free }

// FreeBytes returns the free space that the node can use. A full log limits it.
func (m *Monitor) FreeBytes() uint64 {
	s := m.last()
	if s.logFull {
		return min(s.free.Bytes(), s.logBytes)
	}
	return s.free.Bytes()
}

// AboveReserve returns the part of FreeBytes that is beyond the reserve.
func (m *Monitor) AboveReserve() uint64 {
	free := m.FreeBytes()
	return free - min(free, m.ReserveBytes)
}

// LogIsFull reports whether the log has no space for guests' writes.
func (m *Monitor) LogIsFull() bool { return m.last().logFull }

// TablesAreFull reports whether the volumes' tables have reached TableBytes.
func (m *Monitor) TablesAreFull() bool { return m.last().tablesFull }

// TableMemory estimates the memory that the tables of this node's replicas take, in bytes.
func (m *Monitor) TableMemory() (bytes int64) {
	for _, g := range m.Replicas.List() {
		if g.Volume != nil {
			bytes += g.Volume.TableMemory()
		}
	}
	return bytes
}
