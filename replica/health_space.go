package replica

import (
	"fmt"
	"strings"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/volume"
)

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

// reserveFiles is the number of inodes kept in reserve, capped at a 16th of all inodes.
const reserveFiles = 16384

// freeSpace is one measurement of the node's free space.
type freeSpace struct {
	room          group.FreeSpace
	data, log     disk.Space
	logBytes      uint64 // space still available to the log
	logFull       bool   // the log has no space for guests' writes
	tablesFull    bool   // the tables have reached Options.TableBytes, so snapshots are refused
	overflowBytes uint64 // size of the changes that wait in memory
}

// separateLog reports whether the log has a file system of its own.
func (s *freeSpace) separateLog() bool { return s.log.Device != s.data.Device }

// measureFreeSpace measures the free space of the data directory and the log.
func (n *Node) measureFreeSpace() {
	s := &freeSpace{data: n.spaceOf(n.opt.Disk)}
	if s.log = s.data; n.wal != nil {
		n.measureLog(s)
	}
	files := 0
	for _, g := range n.replicas.List() {
		if g.Volume != nil {
			s.overflowBytes += uint64(g.Volume.Overflow())
			files += g.Volume.Files()
		}
	}
	free := s.data.FreeBytes
	if s.logFull {
		free = min(free, s.logBytes)
	}
	s.room = group.FreeSpace(free)&^group.RoomFlags | group.HoldsBack
	if s.logFull || s.overflowBytes > 0 || s.data.CopyOnWrite && s.data.FreeBytes < n.opt.ReserveBytes/2 {
		s.room |= group.NoWrites
	}
	s.tablesFull = n.opt.TableBytes > 0 && n.TableMemory() > n.opt.TableBytes
	reserve := min(reserveFiles, s.data.TotalFiles/16)
	if s.data.FreeFiles < reserve || n.opt.TableBytes > 0 && int64(files)*volume.FileMemoryBytes > n.opt.TableBytes {
		s.room |= group.FewFiles
	}
	if s.data.FreeFiles < reserve/2 {
		s.room |= group.LastFiles
	}
	n.measured.Store(s)
}

// measureLog fills in the log's fields of s. A log device may be much smaller than the data device,
// so it does not limit the reported free space as long as the log can continue.
func (n *Node) measureLog(s *freeSpace) {
	s.log = n.spaceOf(n.opt.Disk.Sub(datadir.LogDir))
	s.logBytes, s.logFull = s.log.FreeBytes, n.wal.Cramped()
	switch {
	case s.log.CopyOnWrite: // an existing segment reserves no space for overwrites
		s.logFull = s.logFull || s.logBytes < n.opt.ReserveBytes/2
	case s.separateLog():
		s.logBytes += uint64(n.wal.UnusedBytes())
		s.logFull = s.logFull || s.logBytes < 2*uint64(n.opt.SegmentBytes)
	}
}

// logIsTight reports whether the log is short of space and should retain as little as possible.
func (n *Node) logIsTight() bool {
	s := n.freeSpace()
	return s.logFull || s.logBytes < max(n.opt.ReserveBytes, 3*uint64(n.opt.SegmentBytes))
}

// spaceOf returns the space of a directory's file system. An error counts as no free space.
func (n *Node) spaceOf(dir disk.FS) disk.Space {
	s, err := dir.Space()
	if err != nil {
		n.log.Error("cannot see the free space of the data directory", "event", "space-unknown", "path", dir.Path("."), "err", err)
	}
	return s
}

// measureEvery is the interval between measurements. The data written in one interval must be less
// than half of the reserve.
const measureEvery = 50 * time.Millisecond

// freeSpace returns the last measurement.
func (n *Node) freeSpace() *freeSpace {
	if s := n.measured.Load(); s != nil {
		return s
	}
	return &freeSpace{}
}

func (n *Node) room() group.FreeSpace { return n.freeSpace().room }

func (n *Node) freeBytes() uint64 { return n.room().Bytes() }

// TableMemory estimates the memory that the tables of this node's replicas take, in bytes.
func (n *Node) TableMemory() (bytes int64) {
	for _, g := range n.replicas.List() {
		if g.Volume != nil {
			bytes += g.Volume.TableMemory()
		}
	}
	return bytes
}

// watchFreeSpace logs when the disk becomes full or has free space again. While the disk is full, it
// transfers this node's leaderships of volumes.
func (n *Node) watchFreeSpace() {
	was, is := n.lastLowSpaceText, n.lowSpaceText()
	n.lastLowSpaceText = is
	switch {
	case is != "" && was == "":
		n.log.Error("this node is out of space: its replicas accept no new data; volumes continue where a majority of their replicas has space",
			"event", "no-room", "path", n.opt.Disk.Path("."), "reason", is)
	case is == "" && was != "":
		n.log.Info("this node has free space again", "event", "room-again", "path", n.opt.Disk.Path("."))
	}
	if is == "" {
		if !n.ballast.Swap(true) { // one attempt only: a failing disk is reported elsewhere
			if err := n.ensureBallast(); err != nil {
				n.log.Debug("no ballast", "err", err)
			}
		}
		return
	}
	n.ballast.Store(false) // the ballast may get used up, so create it again later
	for _, g := range n.replicas.List() {
		if g.Volume == nil {
			continue
		}
		g.Yield(g.HasFreeSpace)
		if n.room()&group.NoWrites != 0 {
			g.Yield(g.Writable)
		}
	}
}

// ensureBallast creates the data directory's ballast, a file that reserves space for a full disk. Its
// size is a quarter of a segment (16 MiB by default), or 1 MiB on a witness.
func (n *Node) ensureBallast() error {
	if size := n.opt.SegmentBytes / 4 >> 20 << 20; size > 0 && !n.IsWitness() {
		return disk.KeepBallastOf(n.opt.Disk, size)
	}
	return disk.KeepBallast(n.opt.Disk)
}

// releaseBallast frees some of the ballast's space. The ballast is recreated once there is free
// space.
func (n *Node) releaseBallast() {
	disk.ShrinkBallast(n.opt.Disk)
	n.ballast.Store(false)
}

// marginShare sets the fraction of the reserve, 1/marginShare, that draining the overflow leaves
// free for the log and the node's small files.
const marginShare = 32

// drainLoop writes the overflow (the changes that wait in memory) to disk once it fits, and manages
// the log's spare space. It is separate from maintain, because writes are refused until the
// overflow is drained.
func (n *Node) drainLoop() {
	t := time.NewTicker(env.MaintainEvery)
	defer t.Stop()
	for ballast := false; ; {
		select {
		case <-t.C:
		case <-n.env.Closing():
			return
		}
		s := n.freeSpace()
		for _, g := range n.replicas.List() {
			if g.Volume == nil || g.Volume.Overflow() == 0 {
				continue
			}
			if err := g.Volume.Drain(s.data.FreeBytes >= s.overflowBytes+n.opt.ReserveBytes/marginShare); err != nil {
				g.Fail(err)
			}
		}
		tight := n.logIsTight()
		n.wal.KeepFreed(!tight || !s.log.CopyOnWrite)
		if tight {
			ballast = false // the log may have used it
		} else if !ballast && s.log.FreeBytes >= n.opt.ReserveBytes+uint64(n.opt.SegmentBytes) {
			ballast = true
			if err := n.wal.KeepBallast(); err != nil {
				n.log.Debug("the log has no ballast", "err", err)
			}
		}
	}
}

// lowSpaceText describes which resources this node lacks to accept new data, and how much is
// missing. It returns "" if the node has enough.
func (n *Node) lowSpaceText() string {
	var lacks []string
	s := n.freeSpace()
	if free := s.data.FreeBytes; free < n.opt.ReserveBytes {
		lacks = append(lacks, fmt.Sprintf("its disk is full: %d MiB are free below %s, and %d MiB are kept in reserve; free %d MiB there",
			free>>20, n.opt.Disk.Path("."), n.opt.ReserveBytes>>20, (n.opt.ReserveBytes-free+1<<20-1)>>20))
	}
	if s.logFull && (s.separateLog() || len(lacks) == 0) {
		lacks = append(lacks, fmt.Sprintf("the disk of its log is full: %d MiB are free below %s; free %d MiB there",
			s.log.FreeBytes>>20, n.opt.Disk.Path(datadir.LogDir), max(n.opt.ReserveBytes, 3*uint64(n.opt.SegmentBytes))>>20))
	}
	if s.overflowBytes > 0 {
		lacks = append(lacks, fmt.Sprintf("%d MiB of changes are in the log and wait for free space below %s",
			(s.overflowBytes+1<<20-1)>>20, n.opt.Disk.Path(".")))
	}
	if s.data.CopyOnWrite && s.room&group.NoWrites != 0 {
		lacks = append(lacks, "on this file system overwrites need free space too, and its snapshots keep what is deleted")
	}
	if s.room&group.FewFiles != 0 {
		lacks = append(lacks, fmt.Sprintf("it has almost no free inodes: remove files on the file system of %s (df -i), or in volumes",
			n.opt.Disk.Path(".")))
	}
	return strings.Join(lacks, "; ")
}
