package diskspace

import (
	"fmt"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
)

// Watch logs when the pool becomes full or has free space again.
func (p *Space) Watch() {
	m := p.m
	dir, err := p.pool.Dir()
	if err != nil {
		return
	}
	if dir != p.lastDir { // it may be a new disk
		p.lastDir = dir
		p.ballast.Store(false)
	}
	was, is := p.lastShortage, p.Shortage()
	p.lastShortage = is
	switch {
	case is != "" && was == "":
		m.Log.Error("a disk of this node is out of space: its replicas accept no new data; volumes continue where a majority of their replicas has space",
			"event", "no-room", "path", p.pool.Path(), "reason", is)
	case is == "" && was != "":
		m.Log.Info("a disk of this node has free space again", "event", "room-again", "path", p.pool.Path())
	}
	if is == "" {
		if !p.ballast.Swap(true) { // one attempt only: a failing disk is reported elsewhere
			if err := p.ensureBallast(dir); err != nil {
				m.Log.Debug("no ballast", "pool", p.pool.Name, "err", err)
			}
		}
		return
	}
	p.ballast.Store(false) // the ballast may get used up, so create it again later
}

// ensureBallast creates the pool's ballast, a file that reserves space for a full disk. Its size is a
// quarter of a segment (16 MiB by default), or 1 MiB on a witness.
func (p *Space) ensureBallast(dir disk.FS) error {
	if size := p.m.SegmentBytes / 4 >> 20 << 20; size > 0 && !p.m.Witness {
		return disk.KeepBallastOf(dir, size)
	}
	return disk.KeepBallast(dir)
}

// ReleaseBallast frees some of the ballast's space. The ballast is recreated once there is free
// space.
func (p *Space) ReleaseBallast() {
	if dir, err := p.pool.Dir(); err == nil {
		disk.ShrinkBallast(dir)
	}
	p.ballast.Store(false)
}

// marginShare sets the fraction of the reserve, 1/marginShare, that draining the overflow leaves
// free for the log and the node's small files.
const marginShare = 32

// drain writes the overflow (the changes that wait in memory) to disk once it fits.
func (p *Space) drain() {
	s := p.measured.Load()
	for g := range p.m.Replicas.In(p.pool) {
		if g.Volume == nil || g.Volume.Overflow() == 0 {
			continue
		}
		if err := g.Volume.Drain(s.data.FreeBytes >= s.overflowBytes+p.m.ReserveBytes/marginShare); err != nil {
			g.Fail(err)
		}
	}
}

// Shortage describes which resources the pool's replicas lack to accept new data, and how much is
// missing. It returns "" if they have enough.
func (p *Space) Shortage() string {
	var lacks []string
	m, s, path := p.m, p.measured.Load(), p.pool.Path()
	if s.data.TotalBytes == 0 && !p.pool.IsDefault() {
		return "" // it has no replica before it has been measured
	}
	if free := s.data.FreeBytes; free < m.ReserveBytes && s.data.LimitedBy != "" {
		lacks = append(lacks, fmt.Sprintf("%s below %s is almost full", s.data.LimitedBy, path))
	} else if free < m.ReserveBytes {
		lacks = append(lacks, fmt.Sprintf("its disk is full: %d MiB are free below %s, and %d MiB are kept in reserve; free %d MiB there",
			free>>20, path, m.ReserveBytes>>20, (m.ReserveBytes-free+1<<20-1)>>20))
	}
	if s.logFull && (s.separateLog || !p.pool.IsDefault() || len(lacks) == 0) {
		lacks = append(lacks, m.logShortage(s.log))
	}
	if s.overflowBytes > 0 {
		lacks = append(lacks, fmt.Sprintf("%d MiB of changes are in the log and wait for free space below %s", (s.overflowBytes+1<<20-1)>>20, path))
	}
	if s.data.CopyOnWrite && s.free&group.NoWrites != 0 {
		lacks = append(lacks, "on this file system overwrites need free space too, and its snapshots keep what is deleted")
	}
	if s.free&group.FewFiles != 0 {
		lacks = append(lacks, fmt.Sprintf("it has almost no free inodes: remove files on the file system of %s (df -i), or in volumes", path))
	}
	return strings.Join(lacks, "; ")
}

func (m *Monitor) logShortage(log disk.Space) string {
	if log.LimitedBy != "" {
		return log.LimitedBy + " below its log is almost full"
	}
	return fmt.Sprintf("the disk of its log is full: %d MiB are free below %s; free %d MiB there",
		log.FreeBytes>>20, m.Disk.Path(datadir.LogDir), max(m.ReserveBytes, 3*uint64(m.SegmentBytes))>>20)
}
