package wal

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"trinas/replica/disk"
)

// This file is what the log does about a full disk. A log that cannot write cannot record the deletion that would free space, nor the
// compaction that would free its own segments. So it says when it is in its last segment (Cramped), which stops large entries, and it
// has a ballast for what arrives all the same.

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

// KeepFreed says whether freed segments are kept for reuse, as they are at first, or removed to free their space.
func (l *Log) KeepFreed(keep bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.removesFreed == keep {
		l.removesFreed = !keep
		l.prepare.Signal()
	}
}

// KeepBallast creates the log's ballast, unless it is there. It is a quarter larger than a segment, because others take some of what it frees.
func (l *Log) KeepBallast() error {
	return disk.KeepBallastOf(l.fs, (l.opt.SegmentBytes*5/4)&^(disk.BlockBytes-1))
}

// spaceWait is how long the log waits before it looks again whether there is space.
const spaceWait = time.Second

// awaitSpace lets whoever writes wait for a moment, since the disk is full: nothing of the log is lost by that, and it continues
// automatically. It does not wait if it can release the ballast. False: the log is being closed. l.mu is held.
func (l *Log) awaitSpace() bool {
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
	l.busy.Store(false) // it does not hang
	for !over && !l.closing && l.err == nil {
		l.work.Wait()
	}
	l.busy.Store(true)
	return over
}

// pausePreparer waits until there may be something to prepare. After a lack of space that is after spaceWait at the latest. l.mu is held.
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
