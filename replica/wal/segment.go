package wal

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"trinas/replica/disk"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	segmentSuffix = ".wal"
	newName       = "new" + segmentSuffix // a new segment's name while it is filled with zeros

	// maxFreed is the number of freed segments that are kept for recycling. Zeroing a new segment
	// costs as much disk I/O as filling it with frames.
	maxFreed = 16
)

// segment is one file of the log.
type segment struct {
	num  uint32
	file disk.File
	size int64
	end  int64 // the offset of the next frame; owned by the writer

	// durable is the end of the durable frames. It is 0 for a spare, and for an older segment that
	// Open knows only from the file index.
	durable atomic.Int64

	// Guarded by Log.mu.
	taken   bool // the writer has chosen this spare as its next tail
	retired bool // it is damaged, and is removed as soon as possible (retire.go)
	leaving bool // the preparer has begun to rename or remove the file
}

// segmentName has ten digits, so that names sort as their numbers do.
func segmentName(num uint32) string { return fmt.Sprintf("%010d%s", num, segmentSuffix) }

// segmentNumber reads a name; false when it is not one of ours.
func segmentNumber(name string) (uint32, bool) {
	num, err := strconv.ParseUint(strings.TrimSuffix(name, segmentSuffix), 10, 32)
	return uint32(num), err == nil && num > 0 && name == segmentName(uint32(num))
}

// runPreparer is the preparer goroutine. It writes the indexes of sealed segments and the file
// "end", and keeps spare segments ready. It recycles freed segments as spares, creates new ones,
// and removes surplus freed ones. Each change to the directory is durable before the next begins,
// so the segment numbers have no gaps after a crash.
func (l *Log) runPreparer() {
	defer close(l.prepared)
	defer l.closeEnd()
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.err == nil && (!l.stopPrep || len(l.seals) > 0) {
		spares, freed := l.spares(), l.freed()
		switch {
		case len(l.seals) > 0: // first, so that few are pending and none outlives its segment
			l.writeSeal()
		case l.endWanted != l.endWritten:
			l.writeEnd()
		case l.full != nil:
			l.pausePreparer()
		case l.unfinished != nil:
			l.background(l.finishStep)
		case l.hasRetiredSpare():
			l.dropLastSpare()
		case l.hasRetiredFreed():
			l.background(l.removeFreed)
		case spares < l.opt.SpareSegments && freed > 0 && l.segments[0].size == l.opt.SegmentBytes:
			l.background(l.recycle)
		case freed > maxFreed || freed > 0 && (l.removesFreed || l.segments[0].size != l.opt.SegmentBytes):
			l.background(l.removeFreed)
		case spares < l.opt.SpareSegments:
			l.background(l.create)
		default:
			l.pausePreparer()
		}
	}
}

// spares and freed return the number of spare and of freed segments. The caller holds l.mu.
func (l *Log) spares() int {
	return len(l.segments) - l.freed() - int(l.tail+1-l.oldest)
}

func (l *Log) freed() int {
	if len(l.segments) == 0 {
		return 0
	}
	return int(l.oldest - l.segments[0].num)
}

// background runs one step of the preparer. The caller holds l.mu, which is released during the
// step. A lack of space blocks the writer once it needs a new segment. Any other error fails the
// log permanently.
func (l *Log) background(step func() error) {
	l.mu.Unlock()
	err := step()
	if err != nil && !disk.IsNoSpace(err) {
		_ = l.fail(err)
	}
	l.mu.Lock()
	if err != nil && l.err == nil && !l.cramped.Load() {
		l.warnFull(err)
	}
	l.full = err
	l.cramped.Store(err != nil && l.spares() == 0)
	l.work.Broadcast()
}

func (l *Log) warnFull(err error) {
	// Log in a new goroutine, because the system journal may hang along with the disk.
	go l.logger.Warn("the log is out of space: free some space on this disk",
		"event", "log-no-room", "path", l.fs.Path("."), "err", err)
}

// nextNumber returns the number for a new spare.
func (l *Log) nextNumber() (uint32, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.tail
	if n := len(l.segments); n > 0 {
		last = l.segments[n-1].num
	}
	if last == math.MaxUint32 {
		return 0, errors.New("prepare log segment: all 2^32 segment numbers are used")
	}
	return last + 1, nil
}

func (l *Log) addSpare(s *segment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments = append(l.segments, s)
}

// create creates a new spare. The file gets its final name only once its zeros are durable.
func (l *Log) create() error {
	num, err := l.nextNumber()
	if err != nil {
		return err
	}
	// If the segment cannot fit, leave the remaining space to other files.
	if s, err := l.fs.Space(); err == nil && s.FreeBytes < uint64(l.opt.SegmentBytes) {
		return fmt.Errorf("create log segment %d of %d bytes, with %d free below %s: %w",
			num, l.opt.SegmentBytes, s.FreeBytes, l.fs.Path("."), syscall.ENOSPC)
	}
	f, err := l.fs.Open(newName, disk.Create)
	if err != nil {
		return fmt.Errorf("create log segment %d: %w", num, err)
	}
	err = f.Preallocate(l.opt.SegmentBytes)
	if err == nil {
		err = l.fs.Rename(newName, segmentName(num))
	}
	if err == nil {
		err = l.fs.SyncDir(".")
	}
	if err != nil {
		removed := l.fs.Remove(newName) // frees the space of the partial file
		if errors.Is(removed, fs.ErrNotExist) {
			removed = nil
		}
		return fmt.Errorf("create log segment %d: %w", num, errors.Join(err, removed, f.Close()))
	}
	l.addSpare(&segment{num: num, file: f, size: l.opt.SegmentBytes})
	return nil
}

// recycle turns the oldest segment, which is freed, into a spare. Its old frames carry the old
// segment number, so they cannot be mistaken for new frames.
func (l *Log) recycle() error {
	num, err := l.nextNumber()
	if err != nil {
		return err
	}
	old := l.oldestFreed()
	if l.isLost(old) {
		return l.removeFreed()
	}
	// ZFS would read each old record before a frame changes a part of it, while guests wait. A new segment
	// is a hole there.
	if s, err := l.fs.Space(); err == nil && s.CopyOnWrite && s.RecordBytes > 0 {
		if err := l.removeFreed(); err != nil {
			return err
		}
		return l.create()
	}
	if err := l.fs.Rename(segmentName(old.num), segmentName(num)); err != nil {
		return fmt.Errorf("recycle log segment %d as %d: %w", old.num, num, err)
	}
	l.unfinished = func() error {
		l.forgetFreed()
		l.addSpare(&segment{num: num, file: old.file, size: old.size})
		return nil
	}
	return l.finishStep()
}

// removeFreed removes the oldest segment, which is freed.
func (l *Log) removeFreed() error {
	old := l.oldestFreed()
	if err := l.removeSegmentFile(old.num); err != nil {
		return fmt.Errorf("remove log segment %d: %w", old.num, err)
	}
	l.unfinished = func() error {
		l.forgetFreed()
		return old.file.Close()
	}
	return l.finishStep()
}

// finishStep syncs the directory after a rename or removal, and only then updates the list of
// segments. Even the sync may fail for lack of space. It is then retried before any other step,
// because removing the next segment first could leave a gap.
func (l *Log) finishStep() error {
	if err := l.fs.SyncDir("."); err != nil {
		return fmt.Errorf("reuse or remove log segment %d: %w", l.oldestFreed().num, err)
	}
	note := l.unfinished
	l.unfinished = nil
	return note()
}

// oldestFreed returns the segment that is to be recycled or removed next, and marks it as leaving.
func (l *Log) oldestFreed() *segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments[0].leaving = true
	return l.segments[0]
}

func (l *Log) forgetFreed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments = l.segments[1:]
}

// nextSegment waits until there is a spare and returns it.
func (l *Log) nextSegment() (*segment, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for retried := false; ; {
		switch {
		case l.err != nil:
			return nil, l.err
		case l.spares() > 0:
			next := l.segments[l.freed()+int(l.tail+1-l.oldest)]
			next.taken = true
			return next, nil
		case l.full != nil:
			if retried && !l.awaitSpace() { // the first retry is immediate, as there may be space by now
				return nil, fmt.Errorf("the write-ahead log is full and has no space for another segment: free space under %s: %w",
					l.fs.Path("."), l.full)
			}
			retried, l.full = true, nil
			l.prepare.Signal()
			continue // the preparer tries on its own too, and may have succeeded during the wait
		}
		l.work.Wait()
	}
}

// segment finds an open segment by its number; nil when it is gone.
func (l *Log) segment(num uint32) *segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 || num < l.segments[0].num {
		return nil
	}
	if i := num - l.segments[0].num; int(i) < len(l.segments) {
		return l.segments[i]
	}
	return nil
}

// read reads the entries that refs locate into out. lo is the index of the first entry. It reads
// adjacent entries with one I/O, and verifies each entry's checksum.
func (l *Log) read(lo uint64, refs []ref, out []*raftpb.Entry) error {
	for i := 0; i < len(refs); {
		first := refs[i]
		s := l.segment(first.segment)
		if s == nil {
			return fmt.Errorf("log segment %d: %w", first.segment, fs.ErrClosed)
		}
		if first.isIndirect() {
			data, err := l.readIndirect(s, first)
			if err != nil {
				return err
			}
			out[i] = entryOf(lo+uint64(i), first, data)
			i++
			continue
		}
		end, size := i+1, first.size()
		for end < len(refs) && !refs[end].isIndirect() && refs[end].segment == first.segment &&
			int64(refs[end].place) == int64(first.place)+int64(size) && size < maxFrameBytes {
			size += refs[end].size()
			end++
		}
		data, err := s.readAt(first.place, size)
		if err != nil {
			return err
		}
		for ; i < end; i++ {
			n := refs[i].size()
			if crc32.Checksum(data[:n], castagnoli) != refs[i].crc {
				return l.damagedAt(refs[i])
			}
			out[i] = entryOf(lo+uint64(i), refs[i], data[:n:n])
			data = data[n:]
		}
	}
	return nil
}

func (s *segment) readAt(place uint32, size int) ([]byte, error) {
	data := make([]byte, size)
	if _, err := s.file.ReadAt(data, int64(place)); err != nil {
		return nil, fmt.Errorf("log segment %d at offset %d: %w", s.num, place, err)
	}
	return data, nil
}

func (l *Log) damagedAt(r ref) error {
	return fmt.Errorf("log segment %s at offset %d: checksum does not match: %w", l.fs.Path(segmentName(r.segment)), r.place, ErrDamaged)
}
