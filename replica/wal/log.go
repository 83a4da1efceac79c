// Package wal is a node's write-ahead log, which all of its Raft groups share. For each group it
// stores the entries, the hard state and the base (the position after which the group's log
// starts). It makes all queued records durable with one write (group commit). DESIGN.md has the
// limits and the crash cases, and format.go has the format.
//
// It must never call a Done callback with a nil error before that append and all earlier ones are
// durable. It must never write again after a failed write or sync. It must never open a log in
// which corruption before the end hides which records it has. The data of an entry is checked
// whenever it is read.
//
// Floor 1.
package wal

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"

	"go.etcd.io/raft/v3/raftpb"
)

// ErrClosed is passed to Done for an append to a closed log.
var ErrClosed = errors.New("the write-ahead log is closed")

const minSegmentBytes = 64 << 10

// Options are a log's settings; a zero field takes its default.
type Options struct {
	// ID, unless it is 0, becomes the ID of a log without frames, and Open refuses a log with another
	// one. It must be random.
	ID uint64
	// SegmentBytes is the size of a new segment: default 64 MiB, a multiple of disk.BlockBytes,
	// 64 KiB to 2 GiB. One entry takes at most half of it, and at most MaxEntryBytes.
	SegmentBytes int64
	// CacheBytes limits the memory for recent entries, for all groups together; default 32 MiB.
	CacheBytes int64
	// QueueBytes is the size of the queued entries above which AwaitQueue blocks; default 32 MiB.
	QueueBytes int64
	// SpareSegments is the number of segments that are prepared in advance; default 1.
	SpareSegments int
	// OnSync, if set, is called after each frame is written. It receives the duration of the write,
	// its size, and the number of appends that it served. It runs in the goroutine that wrote the
	// frame, and must not block.
	OnSync func(took time.Duration, bytes, batches int)
	// OnLostTail, when set, is called by Open before it discards frames that may have been
	// acknowledged. The caller must record that durably before it returns nil, because the evidence is
	// overwritten afterwards. Without OnLostTail, Open fails at an unreadable block, and at a last
	// frame that is missing after a clean shutdown.
	OnLostTail func(LostTail) error

	failsWhenFull bool // a lack of space is final, instead of making the writer wait
}

func (o Options) withDefaults() (Options, error) {
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.CacheBytes = cmp.Or(o.CacheBytes, 32<<20)
	o.QueueBytes = cmp.Or(o.QueueBytes, 32<<20)
	o.SpareSegments = cmp.Or(o.SpareSegments, 1)
	switch {
	case o.SegmentBytes < minSegmentBytes || o.SegmentBytes > 2<<30 || o.SegmentBytes%disk.BlockBytes != 0:
		return o, fmt.Errorf("segment size of %d bytes: want a multiple of %d from 64 KiB to 2 GiB",
			o.SegmentBytes, disk.BlockBytes)
	case o.CacheBytes < 0 || o.SpareSegments < 0 || o.SpareSegments > 64:
		return o, fmt.Errorf("cache of %d bytes, %d spare segments: want 0 or more, and at most 64 spares",
			o.CacheBytes, o.SpareSegments)
	}
	return o, nil
}

// Log is an open write-ahead log. Safe for concurrent use.
type Log struct {
	fs     disk.FS
	opt    Options
	logger *slog.Logger
	id     uint64

	cached       atomic.Int64  // cacheCost of all cached entries
	writingFrom  atomic.Int64  // the start of the write in flight, in ns since opened; 0 if none
	steps        atomic.Uint64 // the number of batches and frames that the writer has finished
	busy         atomic.Bool   // the writer is handling a batch, and is not waiting for space
	lacksSpace   atomic.Bool   // the writer waits for space
	cramped      atomic.Bool   // there is no spare segment, and no space for one
	flushes      flushMeter
	lastWrite    atomic.Int64  // nanoseconds that the last frame took
	durableFrame atomic.Uint64 // the number of the last frame written since Open
	metDamage    atomic.Bool   // see MetDamage
	hasParked    atomic.Bool   // parkedDir may exist
	opened       time.Time
	done         chan struct{} // closed when the log has failed
	stopped      chan struct{} // closed when the writer has returned
	prepared     chan struct{} // closed when the preparer has returned

	w writer // owned by the writer goroutine, or by a caller of WriteInline while it writes

	// unfinished completes a rename or removal whose directory sync is still pending. The preparer
	// owns it.
	unfinished func() error

	mu       sync.Mutex // guards the fields below; never held across I/O
	work     sync.Cond  // the writer waits here: for items, or for a segment
	prepare  sync.Cond  // the preparer waits here
	writing  bool       // a goroutine is writing, and owns w
	queue    []item     // bounded by Raft's limit on entries in flight, and by AwaitQueue
	queued   int64      // cacheCost of the entries that are queued or being written
	dequeued sync.Cond  // signalled when queued decreases, or the log fails or closes
	groups   map[uint64]*Group
	closing  bool  // no further items are accepted
	stopPrep bool  // the writer has returned
	err      error // the permanent failure of the log
	full     error // the out-of-space error of the preparer's last step; cleared to retry
	// segments holds all segment files, ordered by number and without gaps. Those below oldest are
	// freed, those from oldest to tail are in use, and those above tail are spares. Once the log is
	// open, only the preparer changes the slice.
	segments              []*segment
	oldest, tail          uint32
	seals                 []*seal   // indexes waiting to be written; at most one for each prepared segment
	removesFreed          bool      // freed segments are not kept for reuse
	endWanted, endWritten uint64    // frame numbers for the file "end"
	endFile               disk.File // that file, or nil; only the preparer uses it
	indexed               int       // the number of segments that Open loaded from their indexes
}

// Append is one group's batch of changes to the log.
type Append struct {
	Group *Group
	// Entries must be contiguous. An entry whose index is at most LastIndex replaces the existing
	// entries from that index on. The entries and their data must not be modified until they are
	// compacted.
	Entries   []*raftpb.Entry
	Briefs    []IndirectEntry   // none, or one for each entry
	HardState *raftpb.HardState // nil: unchanged
	// If Sync is false, a HardState that changes only the commit index need not be durable yet, and
	// is written with the next frame. Entries, a new term and a new vote are always synced.
	Sync bool
	// Lend means that Append does not wake the writer goroutine. The caller must call either
	// WriteInline or Wake right afterwards. WriteInline requires a goroutine that may block on the
	// disk.
	Lend bool
	// Done is called once this append and all earlier ones are durable. The exception is a commit
	// index without Sync, which may still be unwritten. The callbacks run in queue order, in the
	// writer goroutine or in a caller of WriteInline. After the log has failed, every later Done
	// receives the error. Done may be nil, and must not block.
	Done func(error)
}

type op uint8

const (
	opAppend op = iota
	opReset
	opCompact
	opRemove
	opProbe
	opCommit
)

// item is one queued operation.
type item struct {
	op              op
	sync            bool
	hasHard         bool
	group           *Group
	entries         []*raftpb.Entry
	indirectEntries []IndirectEntry
	copied          []ref // of entries that were read from another log, which are not cached
	hard            hardState
	index, term     uint64
	bytes           int64 // cacheCost of entries
	done            func(error)
	err             error // an error that affects only this item
}

// Append queues a, and never waits for the disk. Appends are written in the order of the calls,
// across all groups.
func (l *Log) Append(a Append) {
	it := item{op: opAppend, group: a.Group, entries: a.Entries, indirectEntries: a.Briefs, sync: a.Sync, done: a.Done}
	if h := a.HardState; h != nil {
		it.hasHard, it.hard = true, hardState{h.GetTerm(), h.GetVote(), h.GetCommit()}
	}
	l.put(it, a.Lend)
}

func (l *Log) enqueue(it item) { l.put(it, false) }

func (l *Log) put(it item, inline bool) {
	for _, e := range it.entries {
		it.bytes += cacheCost(e)
	}
	l.mu.Lock()
	closing := l.closing
	if !closing {
		l.queue = append(l.queue, it)
		l.queued += it.bytes
		if !inline && !l.writing { // an active writer checks the queue again when it is done
			l.work.Signal()
		}
	}
	l.mu.Unlock()
	if closing && it.done != nil {
		go it.done(cmp.Or(l.Err(), ErrClosed)) // in a new goroutine, because the caller may hold a lock
	}
}

// AwaitQueue blocks while more than Options.QueueBytes of entries are waiting for the disk. A
// caller that receives entries from elsewhere calls it before it accepts more. It also returns when
// the log fails or is closed.
func (l *Log) AwaitQueue() {
	l.mu.Lock()
	for l.queued > l.opt.QueueBytes && l.err == nil && !l.closing {
		l.dequeued.Wait()
	}
	l.mu.Unlock()
}

// Wake wakes the writer goroutine. It is the alternative to WriteInline after an append with Lend
// set.
func (l *Log) Wake() {
	l.mu.Lock()
	l.work.Signal()
	l.mu.Unlock()
}

// Probe writes a frame that only repeats the group's state, so that InFlight and Progress reveal a
// hung disk. It does nothing if a write is already queued or in flight.
func (g *Group) Probe() {
	l := g.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closing && !l.writing && len(l.queue) == 0 {
		l.queue = append(l.queue, item{op: opProbe, group: g})
		l.work.Signal()
	}
}

// Groups returns the ids of all groups, sorted.
func (l *Log) Groups() []uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.groups))
}

// Group returns the group with the given ID. It creates an empty group if there is none.
func (l *Log) Group(id uint64) *Group {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.groups[id]
	if g == nil {
		g = newGroup(l, id)
		l.groups[id] = g
	}
	return g
}

// allGroups appends all groups to the slice, and sorts it by ID.
func (l *Log) allGroups(to []*Group) []*Group {
	l.mu.Lock()
	for _, g := range l.groups {
		to = append(to, g)
	}
	l.mu.Unlock()
	slices.SortFunc(to, func(a, b *Group) int { return cmp.Compare(a.id, b.id) })
	return to
}

// Bytes returns the size of the segments in use.
func (l *Log) Bytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := int64(0)
	for _, s := range l.segments {
		if s.num >= l.oldest && s.num <= l.tail {
			n += s.size
		}
	}
	return n
}

// DiskBytes returns the size of all segments, including those that are kept for reuse.
func (l *Log) DiskBytes() (n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		n += s.size
	}
	return n
}

// oldestWithin returns the oldest segment such that the segments from it to the tail take at most n
// bytes. It returns the tail if that alone is larger.
func (l *Log) oldestWithin(n int64) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	sizes := make(map[uint32]int64, len(l.segments))
	for _, s := range l.segments {
		sizes[s.num] = s.size
	}
	oldest := l.tail
	for n -= sizes[oldest]; oldest > l.oldest && n >= sizes[oldest-1]; n -= sizes[oldest] {
		oldest--
	}
	return oldest
}

// IndexBytes returns the memory used by the positions (refs) of all retained entries.
func (l *Log) IndexBytes() int64 {
	n := 0
	for _, g := range l.allGroups(nil) {
		g.mu.Lock()
		n += len(g.refs)
		g.mu.Unlock()
	}
	return int64(n) * refBytes
}

// Oldest returns the groups whose entries keep the oldest segment from being freed.
func (l *Log) Oldest() (groups []uint64) {
	l.mu.Lock()
	oldest := l.oldest
	l.mu.Unlock()
	for _, g := range l.allGroups(nil) {
		if s, ok := g.oldest(true); ok && s == oldest {
			groups = append(groups, g.id)
		}
	}
	return groups
}

// InFlight returns how long the write in flight has taken so far, or 0 if there is none. It reveals
// a hung disk, for which OnSync is never called.
func (l *Log) InFlight() time.Duration {
	from := l.writingFrom.Load()
	if from == 0 {
		return 0
	}
	return time.Since(l.opened) - time.Duration(from)
}

// LastWrite returns how long the log's last write took, 0 when there was none.
func (l *Log) LastWrite() time.Duration { return time.Duration(l.lastWrite.Load()) }

// Progress returns a counter, and whether the writer is busy. The counter increases whenever the
// writer has made a frame durable or has finished a batch. If busy stays true and the counter does
// not change, then a write, the creation of a segment or a Done callback is hanging. A writer that
// waits for free space is not busy.
func (l *Log) Progress() (steps uint64, busy bool) { return l.steps.Load(), l.busy.Load() }

// LacksSpace reports whether writes are blocked because the disk is full.
func (l *Log) LacksSpace() bool { return l.lacksSpace.Load() }

// Done returns a channel that is closed when the log has failed. A failure is permanent, and Err
// returns its cause. Close does not close the channel.
func (l *Log) Done() <-chan struct{} { return l.done }

// Err returns why the log failed; nil while it has not.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// fail stops the log permanently with err, unless it has already failed. It returns the first
// error.
func (l *Log) fail(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err == nil {
		l.err = err
		close(l.done)
	}
	l.work.Broadcast()
	l.prepare.Broadcast()
	l.dequeued.Broadcast()
	return l.err
}

// Close writes the queued items, calls their Done callbacks, and closes the files. Later appends
// get ErrClosed. Close may be called twice.
func (l *Log) Close() error {
	l.mu.Lock()
	first := !l.closing
	l.closing = true
	l.work.Broadcast()
	l.dequeued.Broadcast()
	l.mu.Unlock()
	<-l.stopped

	l.mu.Lock()
	l.stopPrep = true
	l.prepare.Broadcast()
	l.mu.Unlock()
	<-l.prepared
	if !first {
		return l.Err()
	}
	if err := l.Err(); err != nil {
		return errors.Join(err, l.closeFiles())
	}
	if err := l.saveIndex(); err != nil {
		l.logger.Warn("the index of the log could not be written: the next start takes longer",
			"event", "log-no-index", "path", l.fs.Path(indexName), "err", err)
	}
	return l.closeFiles()
}

func (l *Log) closeFiles() error {
	l.mu.Lock()
	segments := l.segments
	l.segments = nil
	l.mu.Unlock()
	var errs []error
	for _, s := range segments {
		errs = append(errs, s.file.Close())
	}
	return errors.Join(errs...)
}
