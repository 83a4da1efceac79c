package wal

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"trinas/replica/disk"
)

// Open opens the log in files and recovers its durable state. files is a directory for the log
// alone, and is created if necessary. Open returns ErrDamaged if the log is corrupt before its end,
// and ErrNewerFormat if a newer release wrote it. It changes no file until the whole log has passed
// its checks.
func Open(files disk.FS, opt Options, logger *slog.Logger) (*Log, error) {
	opt, err := opt.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("open write-ahead log %s: %w", files.Path("."), err)
	}
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	l := newLog(files, opt, logger)
	if err := l.recover(); err != nil {
		return nil, errors.Join(fmt.Errorf("open write-ahead log %s: %w", files.Path("."), err), l.closeFiles())
	}
	for _, s := range l.segments {
		s.durable.Store(s.end)
	}
	go l.run()
	go l.runPreparer()
	return l, nil
}

func newLog(files disk.FS, opt Options, logger *slog.Logger) *Log {
	l := &Log{
		fs: files, opt: opt, logger: logger,
		opened: time.Now(),
		done:   make(chan struct{}), stopped: make(chan struct{}), prepared: make(chan struct{}),
		groups: map[uint64]*Group{},
	}
	l.work.L, l.prepare.L, l.dequeued.L = &l.mu, &l.mu, &l.mu
	return l
}

// recover restores the Log's state from the files, and prepares the files for writing.
func (l *Log) recover() error {
	if err := l.fs.MkdirAll("."); err != nil {
		return err
	}
	if err := l.openSegments(); err != nil {
		return err
	}
	r := replay{log: l, unreadable: unreadableBlocks{}}
	var lost *LostTail
	unread := l.loadIndex()
	if unread != nil {
		var err error
		if lost, err = r.readFrames(); err != nil {
			return err
		}
		l.logger.Debug("the log was read", "why", unread, "segments", len(l.segments), "by_index", l.indexed)
	}
	if l.opt.ID != 0 && l.id != 0 && l.id != l.opt.ID {
		return fmt.Errorf("it is log %x, and this node has replaced its log with %x: unmount the old log device, and mount the new one", l.id, l.opt.ID)
	}
	if err := l.checkGroups(); err != nil {
		return err
	}
	if lost != nil && l.opt.OnLostTail != nil {
		if err := l.opt.OnLostTail(*lost); err != nil {
			return err
		}
	}
	if err := errors.Join(l.dropIndex(), l.dropStaleEnd(), l.removeUnusable()); err != nil {
		return err
	}
	if l.w.tail != nil {
		if unread != nil {
			if err := r.rewriteLast(); err != nil {
				return err
			}
		}
		l.w.freed = true
		l.freeSegments()
		return nil
	}
	if l.id == 0 {
		l.id = cmp.Or(l.opt.ID, newLogID())
	}
	if len(l.segments) == 0 { // create it now, so that Open reports a full disk
		return l.create()
	}
	return nil
}

// readFrames replays the log, and checks its end. The result is nil unless frames are discarded
// that may have been acknowledged.
func (r *replay) readFrames() (lost *LostTail, err error) {
	l := r.log
	if l.opt.OnLostTail != nil {
		defer r.unreadable.tolerate(l.segments)()
	}
	if err = r.run(); err == nil {
		err = r.checkEnd()
	}
	if err == nil {
		lost, err = r.findLostTail()
	}
	if errors.Is(err, ErrDamaged) && len(r.unreadable) > 0 {
		err = fmt.Errorf("%d blocks are unreadable: %w", len(r.unreadable), err)
	}
	if err != nil {
		return nil, err
	}
	if len(r.unreadable) > 0 {
		l.metDamage.Store(true)
	}
	if lost != nil {
		r.cut = lost.Cause
	}
	if r.cut != nil {
		l.logger.Info("the log's last frame is incomplete, as after a crash, and is discarded",
			"event", "log-cut", "path", l.fs.Path("."), "err", r.cut, "maybe_acknowledged", lost != nil)
	}
	return lost, nil
}

// newLogID returns a random log ID, which is never 0.
func newLogID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails (crypto/rand)
	return binary.LittleEndian.Uint64(b[:]) | 1
}

// openSegments opens all segment files. It syncs the directory first, because the previous process
// may have stopped between a rename and its sync.
func (l *Log) openSegments() error {
	names, err := l.fs.List(".")
	if err != nil {
		return err
	}
	if err := l.fs.SyncDir("."); err != nil {
		return err
	}
	l.hasParked.Store(slices.Contains(names, parkedDir))
	for _, name := range names {
		num, ours := segmentNumber(name)
		if !ours {
			continue
		}
		if n := len(l.segments); n > 0 && num != l.segments[n-1].num+1 {
			return fmt.Errorf("segment %s is missing: %w", segmentName(l.segments[n-1].num+1), ErrDamaged)
		}
		file, err := l.fs.Open(name, disk.ReadWrite)
		if err != nil {
			return err
		}
		s := &segment{num: num, file: file}
		l.segments = append(l.segments, s)
		info, err := file.Stat()
		if err != nil {
			return err
		}
		s.size = info.SizeBytes &^ (disk.BlockBytes - 1)
		if s.size > 4<<30-disk.BlockBytes { // a ref's offset has 32 bits
			return fmt.Errorf("segment %s has %d bytes, the log's format allows 4 GiB: %w",
				name, info.SizeBytes, ErrDamaged)
		}
	}
	return nil
}

// removeUnusable removes an incomplete new segment, and spares that do not have the configured
// size. It removes spares from the highest number down, and makes each removal durable before the
// next, so that a crash cannot leave a gap.
func (l *Log) removeUnusable() error {
	err := l.fs.Remove(newName)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for {
		i := slices.IndexFunc(l.segments, func(s *segment) bool {
			return s.num > l.tail && s.size != l.opt.SegmentBytes
		})
		if i < 0 {
			return nil
		}
		last := l.segments[len(l.segments)-1]
		if err := l.fs.Remove(segmentName(last.num)); err != nil {
			return err
		}
		if err := l.fs.SyncDir("."); err != nil {
			return err
		}
		l.segments = l.segments[:len(l.segments)-1]
		if err := last.file.Close(); err != nil {
			return err
		}
	}
}

// checkGroups verifies that the log has every entry that a group still needs, and initializes the
// writer's state for each group.
func (l *Log) checkGroups() error {
	for _, g := range l.allGroups(nil) {
		if g.first-1 > g.base {
			return fmt.Errorf("entries %d to %d of group %d are missing, segments before %s with them: %w",
				g.base+1, g.first-1, g.id, segmentName(l.segments[0].num), ErrDamaged)
		}
		g.next = next{hard: g.hard, last: g.last(), saved: g.base, savedTerm: g.baseTerm}
		g.bytes = 0
		for _, r := range g.refs[g.base+1-g.first:] {
			g.bytes += r.logBytes()
		}
		l.w.entries += len(g.refsFrom(l.tail))
	}
	return nil
}
