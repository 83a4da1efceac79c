package wal

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"trinas/replica/disk"
)

// This file handles a full disk. A log that cannot write cannot record the deletion that would free
// space, nor the compaction that would free its own segments. The log therefore reports when it is
// in its last segment (Cramped), so that the node stops accepting large entries. It also keeps a
// ballast file, which it deletes to make space for the entries that still arrive.

// Exists reports whether dir holds a log. A newly mounted file system does not.
func Exists(dir disk.FS) (bool, error) {
	names, err := dir.List(".")
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return slices.ContainsFunc(names, func(name string) bool {
		_, ours := segmentNumber(name)
		return ours
	}), err
}

// Cramped reports whether the log waits for space, or writes to its last segment because it has no space for another one.
func (l *Log) Cramped() bool { return l.cramped.Load() || l.LacksSpace() }

// UnusedBytes returns the size of the segments that are spare or freed.
func (l *Log) UnusedBytes() (n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if s.num < l.oldest || s.num > l.tail {
			n += s.size
		}
	}
	return n
}

// KeepFreed sets whether freed segments are kept for recycling, which is the default, or are
// removed to free their space.
func (l *Log) KeepFreed(keep bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.removesFreed == keep {
		l.removesFreed = !keep
		l.prepare.Signal()
	}
}

// KeepBallast creates the log's ballast file, unless it exists. The file is a quarter larger than a
// segment, because other writers take some of the space that its deletion frees.
func (l *Log) KeepBallast() error {
	return disk.KeepBallastOf(l.fs, (l.opt.SegmentBytes*5/4)&^(disk.BlockBytes-1))
}

// spaceWait is the interval between retries while the disk is full.
const spaceWait = time.Second

// awaitSpace is called by the writer before it retries on a full disk. It deletes the ballast if
// there is one, and otherwise waits for spaceWait. The wait loses no data, and the log resumes
// automatically once there is space. awaitSpace returns false if the log closes or fails. The
// caller holds l.mu.
func (l *Log) awaitSpace() bool {
	if l.opt.failsWhenFull {
		return false
	}
	l.mu.Unlock()
	released := disk.DropBallast(l.fs)
	l.mu.Lock()
	if released {
		return true
	}
	over := false
	defer time.AfterFunc(spaceWait, func() {
		l.mu.Lock()
		over = true
		l.work.Broadcast()
		l.mu.Unlock()
	}).Stop()
	l.lacksSpace.Store(true)
	l.busy.Store(false) // waiting for space does not count as a hang
	for !over && !l.closing && l.err == nil {
		l.work.Wait()
	}
	l.busy.Store(true)
	return over
}

// pausePreparer waits until the preparer may have work. After a lack of space, it waits for at most
// spaceWait. The caller holds l.mu.
func (l *Log) pausePreparer() {
	if l.full != nil {
		defer time.AfterFunc(spaceWait, func() {
			l.mu.Lock()
			l.full = nil
			l.prepare.Signal()
			l.mu.Unlock()
		}).Stop()
	}
	l.prepare.Wait()
}
