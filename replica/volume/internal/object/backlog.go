package object

import (
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/backlog"
	"trinas/replica/volume/internal/extent"
)

// This file estimates how long the disk needs for the dirty data.

// hurryBacklog is the backlog above which write-back stops pausing. It leaves most of backlog.Burst
// to bursts.
const hurryBacklog = backlog.Burst / 4

// dirtyExtent is the part of an extent whose write-back has not been started.
type dirtyExtent struct {
	bytes  uint32 // written, up to an extent's size; overwrites count again
	blocks extent.Bitmap
}

// add notes a write of bytes [from, to) of the extent.
func (d *dirtyExtent) add(from, to uint64) {
	d.bytes = min(d.bytes+uint32(to-from), extent.Bytes)
	d.blocks.Assign(uint(from/disk.BlockBytes), uint(extent.BlocksOf(to)), true)
}

// work counts a seek for each run of blocks.
func (d *dirtyExtent) work() backlog.Cost {
	var starts extent.Bitmap
	var carry uint64
	for i, word := range d.blocks {
		starts[i], carry = word&^(word<<1|carry), word>>63
	}
	return backlog.Cost(starts.Count())*backlog.Seek + backlog.Cost(d.blocks.Count())*disk.BlockBytes
}

// Backlog returns the time that the disk needs for the data that is dirty or being synced, and its speed.
func (s *Store) Backlog() backlog.Report {
	s.mu.Lock()
	defer s.mu.Unlock()
	perSeek := s.speed.PerSeek()
	return backlog.Report{Backlog: (s.dirtyWork + s.syncingWork).Time(perSeek), PerSeek: perSeek}
}

// TakeBacklog reports whether a sync of an object would have at most hurryBacklog of dirty data to write. If so,
// the caller is expected to sync the file. The data leaves the backlog, because its write-back would make the disk
// seem faster than it is. The next Flush syncs the object all the same.
func (s *Store) TakeBacklog(id ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.open[id]
	if o == nil {
		return true
	}
	var work backlog.Cost
	if o.captured {
		work = s.syncingWork // it may be this object's
	}
	for _, d := range o.dirty {
		work += d.work()
	}
	if work.Time(s.speed.PerSeek()) > hurryBacklog {
		return false
	}
	s.takeDirty(o)
	return true
}

// AssumeSpeed sets the disk's time for a seek, until write-back has measured it.
func (s *Store) AssumeSpeed(perSeek time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.speed.Assume(perSeek)
}

// isTooDirty reports whether write-back must not pause. The caller holds mu.
func (s *Store) isTooDirty() bool {
	return s.dirtyBytes > MaxDirtyBytes || s.dirtyWork.Time(s.speed.PerSeek()) > hurryBacklog
}

// noteWrittenBack measures a write-back that has just ended. Several are in flight at once, so each
// counts only the time since the previous one ended. One that may have waited for a sync does not count.
func (s *Store) noteWrittenBack(work backlog.Cost, began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.syncingWork > 0 || began.Before(s.syncedAt) {
		return
	}
	now := time.Now()
	s.speed.Add(work, min(now.Sub(began), now.Sub(s.writtenBackAt)))
	s.writtenBackAt = now
}
