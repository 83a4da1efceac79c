package diskspace

import (
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/pool"
)

// Space knows the free space of one pool.
type Space struct {
	m        *Monitor
	pool     *pool.Pool
	measured atomic.Pointer[measurement]
	ballast  atomic.Bool // creating the ballast was tried since space became free

	// Only Watch uses these.
	lastShortage string
	lastDir      *pool.Dir
}

// measurement is one measurement of a pool's free space.
type measurement struct {
	shared
	free          group.FreeSpace
	data          disk.Space
	overflowBytes uint64 // size of the changes that wait in memory
	replicaBytes  uint64 // what the replicas use
	segmentBytes  int64  // what the log uses in this pool
}

// reserveFiles is the number of inodes kept in reserve, capped at a 16th of all inodes.
const reserveFiles = 16384

// Measure measures the pool's free space, unless the pool is unavailable.
func (p *Space) Measure() {
	m := p.m
	dir, err := p.pool.Dir()
	if err != nil {
		return
	}
	s := &measurement{}
	// The use is read first, so that a write in between does not count as both used and free.
	for g := range m.Replicas.In(p.pool) {
		if g.Volume != nil {
			s.overflowBytes += uint64(g.Volume.Overflow())
			s.replicaBytes += g.Volume.UsedBytes() + g.Volume.RetainedBytes()
		}
	}
	s.data = m.spaceOf(dir, p.measured.Load().data)
	if p.pool.IsDefault() {
		m.measureShared(s.data)
	}
	s.shared = *m.measured.Load()
	if p.pool.IsDefault() && m.WAL != nil && !s.separateLog {
		s.segmentBytes = m.WAL.DiskBytes()
	}
	s.free = group.FreeSpace(s.data.FreeBytes)&^group.FreeSpaceFlags | group.HoldsBack
	if s.logFull || s.overflowBytes > 0 || s.data.CopyOnWrite && s.data.FreeBytes < m.ReserveBytes/2 {
		s.free |= group.NoWrites
	}
	reserve := min(reserveFiles, s.data.TotalFiles/16)
	if s.data.FreeFiles < reserve || s.tooManyFiles {
		s.free |= group.FewFiles
	}
	if s.data.FreeFiles < reserve/2 {
		s.free |= group.LastFiles
	}
	p.measured.Store(s)
}

// Free returns the free space in the form that groups exchange.
func (p *Space) Free() group.FreeSpace { return p.measured.Load().free }

// TotalBytes returns the size of the pool's file system, or 0 if it has never been measured.
func (p *Space) TotalBytes() uint64 { return p.measured.Load().data.TotalBytes }

// FreeBytes returns the free space that the pool's replicas can use. A full log limits it.
func (p *Space) FreeBytes() uint64 {
	s := p.measured.Load()
	if s.logFull {
		return min(s.free.Bytes(), s.logBytes)
	}
	return s.free.Bytes()
}

// AboveReserve returns the part of FreeBytes that is beyond the reserve.
func (p *Space) AboveReserve() uint64 {
	free := p.FreeBytes()
	return free - min(free, p.m.ReserveBytes)
}

// Capacity returns how much the pool's replicas could use in total, and how much the log takes beside them. What the next
// checkpoint frees counts as free.
func (p *Space) Capacity() (replicaBytes, logBytes int64) {
	s := p.measured.Load()
	return int64(s.replicaBytes+s.data.FreeBytes) - int64(p.m.ReserveBytes), s.segmentBytes
}
