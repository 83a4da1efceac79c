package diskspace

import (
	"context"
	"fmt"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
)

// Watch logs when the disk becomes full or has free space again. While the disk is full, it
// transfers this node's leaderships of volumes.
func (m *Monitor) Watch() {
	was, is := m.lastShortage, m.Shortage()
	m.lastShortage = is
	switch {
	case is != "" && was == "":
		m.Log.Error("this node is out of space: its replicas accept no new data; volumes continue where a majority of their replicas has space",
			"event", "no-room", "path", m.Disk.Path("."), "reason", is)
	case is == "" && was != "":
		m.Log.Info("this node has free space again", "event", "room-again", "path", m.Disk.Path("."))
	}
	if is == "" {
		if !m.ballast.Swap(true) { // one attempt only: a failing disk is reported elsewhere
			if err := m.ensureBallast(); err != nil {
				m.Log.Debug("no ballast", "err", err)
			}
		}
		return
	}
	m.ballast.Store(false) // the ballast may get used up, so create it again later
	for _, g := range m.Replicas.List() {
		if g.Volume == nil {
			continue
		}
		g.Yield(g.HasFreeSpace)
		if m.Free()&group.NoWrites != 0 {
			g.Yield(g.Writable)
		}
	}
}

// ensureBallast creates the data directory's ballast, a file that reserves space for a full disk. Its
// size is a quarter of a segment (16 MiB by default), or 1 MiB on a witness.
func (m *Monitor) ensureBallast() error {
	if size := m.SegmentBytes / 4 >> 20 << 20; size > 0 && !m.Witness {
		return disk.KeepBallastOf(m.Disk, size)
	}
	return disk.KeepBallast(m.Disk)
}

// ReleaseBallast frees some of the ballast's space. The ballast is recreated once there is free
// space.
func (m *Monitor) ReleaseBallast() {
	disk.ShrinkBallast(m.Disk)
	m.ballast.Store(false)
}

// marginShare sets the fraction of the reserve, 1/marginShare, that draining the overflow leaves
// free for the log and the node's small files.
const marginShare = 32

// drain writes the overflow (the changes that wait in memory) to disk once it fits, and manages the
// log's spare space.
func (m *Monitor) drain(context.Context) {
	s := m.last()
	for _, g := range m.Replicas.List() {
		if g.Volume == nil || g.Volume.Overflow() == 0 {
			continue
		}
		if err := g.Volume.Drain(s.data.FreeBytes >= s.overflowBytes+m.ReserveBytes/marginShare); err != nil {
			g.Fail(err)
		}
	}
	tight := m.LogIsTight()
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

// Shortage describes which resources this node lacks to accept new data, and how much is
// missing. It returns "" if the node has enough.
func (m *Monitor) Shortage() string {
	var lacks []string
	s := m.last()
	if free := s.data.FreeBytes; free < m.ReserveBytes {
		lacks = append(lacks, fmt.Sprintf("its disk is full: %d MiB are free below %s, and %d MiB are kept in reserve; free %d MiB there",
			free>>20, m.Disk.Path("."), m.ReserveBytes>>20, (m.ReserveBytes-free+1<<20-1)>>20))
	}
	if s.logFull && (s.separateLog() || len(lacks) == 0) {
		lacks = append(lacks, fmt.Sprintf("the disk of its log is full: %d MiB are free below %s; free %d MiB there",
			s.log.FreeBytes>>20, m.Disk.Path(datadir.LogDir), max(m.ReserveBytes, 3*uint64(m.SegmentBytes))>>20))
	}
	if s.overflowBytes > 0 {
		lacks = append(lacks, fmt.Sprintf("%d MiB of changes are in the log and wait for free space below %s",
			(s.overflowBytes+1<<20-1)>>20, m.Disk.Path(".")))
	}
	if s.data.CopyOnWrite && s.free&group.NoWrites != 0 {
		lacks = append(lacks, "on this file system overwrites need free space too, and its snapshots keep what is deleted")
	}
	if s.free&group.FewFiles != 0 {
		lacks = append(lacks, fmt.Sprintf("it has almost no free inodes: remove files on the file system of %s (df -i), or in volumes",
			m.Disk.Path(".")))
	}
	return strings.Join(lacks, "; ")
}
