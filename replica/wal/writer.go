package wal

import (
	"cmp"
	"fmt"
	"time"

	"trinas/replica/disk"
)

// spareBufferBytes is what the writer's full-size buffer has beyond the limit of a frame's records. A
// larger buffer is not kept.
const spareBufferBytes = 64 << 10

// smallFrameBytes is the frame size above which the writer allocates its full-size buffer.
// A log that writes only small frames never needs that buffer.
const smallFrameBytes = 128 << 10

// maxInlineWriteTime limits WriteInline to fast disks. If the last frame took this long or longer,
// the writer goroutine writes the next one.
const maxInlineWriteTime = time.Millisecond

// writer is the state of the goroutine that is currently writing: the writer goroutine, or a caller
// of WriteInline. Open uses it before either can run. The path of an append is:
//
//	put -> run -> writeQueue -> handle
//	  -> stage        adds records to the next frame
//	  -> flush
//	    -> writeFrame one synced write
//	    -> publish    makes the records visible
//	  -> answer       calls Done
type writer struct {
	frame     uint64 // number of the last frame
	tail      *segment
	last      int64    // the offset of the last frame in the tail
	entries   int      // the number of entries written to the tail, including discarded ones
	recs      []record // staged for the next frame
	payload   int      // payloadBytes of recs
	mustFlush bool     // the staged changes must be written now, and not with a later frame
	dirty     []*Group // the groups that need a state record in the next frame
	heads     []record // the records of a new segment's first frame
	groups    []*Group
	buf       []byte
	batch     []item
	served    int  // appends since the last frame
	freed     bool // a segment may have become free
}

// run is the writer goroutine.
func (l *Log) run() {
	defer close(l.stopped)
	for {
		l.mu.Lock()
		for l.writing || len(l.queue) == 0 && !l.closing {
			l.work.Wait()
		}
		if len(l.queue) == 0 {
			l.mu.Unlock()
			break
		}
		l.writeQueue()
	}
	if l.Err() == nil {
		_ = l.flush() // writes the deferred state records; an error is kept in l.err
	}
}

// WriteInline writes the queue in the caller's goroutine, which on an idle log saves waking the
// writer goroutine and waiting for it. Call it after an append with Lend set.
//
// It writes only if the queue holds a single item, no other goroutine is writing, the disk is fast,
// and a spare segment exists. Otherwise it wakes the writer goroutine. Without a spare, a full disk
// could block the caller indefinitely, and the caller may be a connection's reader.
func (l *Log) WriteInline() {
	l.mu.Lock()
	if l.writing || len(l.queue) != 1 || l.LastWrite() >= maxInlineWriteTime || l.spares() == 0 {
		if len(l.queue) > 0 {
			l.work.Signal() // an active writer checks the queue again when it is done
		}
		l.mu.Unlock()
		return
	}
	l.writeQueue()
	l.mu.Lock()
	if len(l.queue) > 0 || l.closing {
		l.work.Signal()
	}
	l.mu.Unlock()
}

// writeQueue writes all queued items. The caller holds l.mu, and writeQueue releases it.
func (l *Log) writeQueue() {
	w := &l.w
	l.writing = true
	w.batch, l.queue = l.queue, w.batch[:0]
	l.mu.Unlock()
	l.busy.Store(true)
	l.handle(w.batch)
	l.steps.Add(1)
	l.busy.Store(false)
	written := int64(0)
	for i := range w.batch {
		written += w.batch[i].bytes
	}
	clear(w.batch)
	l.mu.Lock()
	l.queued -= written
	l.dequeued.Broadcast()
	l.writing = false
	l.mu.Unlock()
}

// handle writes a batch, and calls its Done callbacks.
func (l *Log) handle(batch []item) {
	answered := 0
	for i := range batch {
		it := &batch[i]
		l.w.served++
		if it.err = l.check(it); it.err != nil {
			continue
		}
		l.stageVote(it)
		for n := range it.entries {
			r := it.record(n)
			if l.w.payload > 0 && l.w.payload+slotBytes+len(r.data) > l.maxFrame() {
				_ = l.flush() // an error is kept in l.err, where answer finds it
				l.answer(batch[answered:i])
				answered = i
			}
			l.stageEntry(r)
		}
		l.stage(it)
	}
	if l.w.mustFlush || l.compactionFrees() {
		_ = l.flush()
	} else {
		l.publishHardStates()
	}
	l.answer(batch[answered:])
	l.evict()
}

// answer calls each Done, in order.
func (l *Log) answer(items []item) {
	err := l.Err()
	for i := range items {
		if done := items[i].done; done != nil {
			done(cmp.Or(err, items[i].err))
		}
	}
}

func (l *Log) maxEntry() int { return int(min(MaxEntryBytes, l.opt.SegmentBytes/2)) }

// check rejects an item that cannot be written to the log. Such an item is a bug in the caller. The
// group then refuses all further items, because a log with a gap is useless.
func (l *Log) check(it *item) error {
	g := it.group
	if g.next.err != nil {
		return g.next.err
	}
	if g.next.removed {
		return fmt.Errorf("append to group %d: it was removed from the log", g.id)
	}
	want := uint64(0)
	if len(it.entries) > 0 {
		if want = it.entries[0].GetIndex(); want == 0 || want > g.next.last+1 {
			g.next.err = fmt.Errorf("append entry %d to group %d, whose last is %d: entries are missing",
				want, g.id, g.next.last)
		}
	}
	for i, e := range it.entries {
		_, known := formOf(e)
		switch {
		case g.next.err != nil:
		case e.GetIndex() != want+uint64(i):
			g.next.err = fmt.Errorf("append entry %d to group %d after %d: not contiguous",
				e.GetIndex(), g.id, want+uint64(i)-1)
		case len(e.Data) > l.maxEntry():
			g.next.err = fmt.Errorf("append entry %d of %d bytes to group %d: the log takes at most %d",
				e.GetIndex(), len(e.Data), g.id, l.maxEntry())
		case !known:
			g.next.err = fmt.Errorf("append entry %d of type %d to group %d: no such type",
				e.GetIndex(), e.GetType(), g.id)
		}
	}
	return g.next.err
}

// record returns the record for the item's nth entry.
func (it *item) record(n int) record {
	e := it.entries[n]
	form, _ := formOf(e)
	r := record{kind: kindEntry, form: form, group: it.group.id, index: e.GetIndex(), term: e.GetTerm(), data: e.Data, owner: it.group, entry: e}
	if n < len(it.indirectEntries) && it.indirectEntries[n].Data != nil {
		r.kind, r.data = kindIndirect, it.indirectEntries[n].encode(len(e.Data))
	}
	if it.copied != nil {
		if r.entry = nil; it.copied[n].isIndirect() {
			r.kind, r.data = kindIndirect, IndirectEntry{Data: e.Data, CRC: it.copied[n].crc}.encode(it.copied[n].size())
		}
	}
	return r
}

// stageEntry puts an entry into the next frame, unless its group does not need it any more.
func (l *Log) stageEntry(r record) {
	if base, _ := r.owner.nextBase(); r.index <= base {
		return
	}
	l.push(r)
	r.owner.next.last = r.index
}

// stageVote puts an item's term and vote into the next frame. They are staged before its entries,
// and its commit index after them. If the item spans several frames, a crash between them therefore
// never leaves an entry above the stored term, or a commit index above the last entry.
func (l *Log) stageVote(it *item) {
	hard := &it.group.next.hard
	if it.hasHard && (it.hard.term != hard.term || it.hard.vote != hard.vote) {
		hard.term, hard.vote = it.hard.term, it.hard.vote
		l.w.mustFlush = true
		l.markDirty(it.group)
	}
}

// stage puts the rest of an item into the next frame.
func (l *Log) stage(it *item) {
	g := it.group
	switch it.op {
	case opAppend:
		if it.hasHard {
			g.next.hard.commit = max(it.hard.commit, g.next.leastCommit)
			l.w.mustFlush = l.w.mustFlush || it.sync
			l.markDirty(g)
		}
	case opReset:
		l.push(record{kind: kindReset, group: g.id, index: it.index, term: it.term, owner: g})
		g.next.hard.commit = max(g.next.hard.commit, it.index)
		g.next.reset, g.next.base, g.next.baseTerm, g.next.last = true, it.index, it.term, it.index
		l.markDirty(g)
	case opCompact:
		l.markDirty(g)
	case opCommit:
		g.next.leastCommit = max(g.next.leastCommit, it.index)
		g.next.hard.commit = max(g.next.hard.commit, it.index)
		fallthrough
	case opProbe:
		l.w.mustFlush = true
		l.markDirty(g)
	case opRemove:
		l.push(record{kind: kindRemove, group: g.id, owner: g})
		g.next.removed = true
	}
}

func (l *Log) push(r record) {
	l.w.recs = append(l.w.recs, r)
	l.w.payload += slotBytes + r.dataBytes()
	l.w.mustFlush = true
}

func (l *Log) markDirty(g *Group) {
	if !g.next.dirty {
		g.next.dirty = true
		l.w.dirty = append(l.w.dirty, g)
	}
}

// flush writes the next frame and makes it visible.
func (l *Log) flush() error {
	w := &l.w
	for _, g := range w.dirty {
		g.next.dirty = false
		base, term := g.nextBase()
		switch {
		case g.next.removed:
		case base > g.next.last: // do not write this state, which a restart would see as corruption
			g.next.err = fmt.Errorf("group %d was compacted to %d while entries from %d on were cut",
				g.id, base, g.next.last+1)
		default:
			l.push(g.state(base, term, g.next.hard, g.next.last))
		}
	}
	clear(w.dirty)
	w.dirty = w.dirty[:0]
	err := l.Err()
	if err == nil && len(w.recs) > 0 {
		err = l.writeRecords()
	}
	clear(w.recs)
	w.recs, w.payload, w.mustFlush, w.served = w.recs[:0], 0, false, 0
	return err
}

// writeRecords writes the staged records as one frame, in a new segment when this one is full.
func (l *Log) writeRecords() error {
	w := &l.w
	n := int64(frameBytes(w.payload))
	if w.tail == nil || w.tail.end+n+l.sealSpace(w.recs) > w.tail.size || l.leavesTail() {
		if err := l.roll(n); err != nil {
			return l.fail(err)
		}
	}
	if err := l.writeFrame(w.recs, int(n), w.served); err != nil {
		return l.fail(err)
	}
	l.publish(w.recs, w.tail.end-n)
	l.freeSegments()
	return nil
}

// writeFrame makes recs durable as the next frame of the tail; n is the frame's length, and
// served the number of appends in it.
func (l *Log) writeFrame(recs []record, n, served int) error {
	w := &l.w
	buf := l.buffer(n)
	encodeFrame(buf, header{logID: l.id, segment: uint64(w.tail.num), frame: w.frame + 1}, recs)
	var from time.Duration
	var err error
	for again := true; again; again = disk.IsNoSpace(err) && l.awaitSpaceAfter(err) {
		from = time.Since(l.opened)
		l.writingFrom.Store(max(1, int64(from)))
		err = w.tail.file.WriteSync(buf, w.tail.end)
		l.writingFrom.Store(0)
	}
	if err != nil {
		return fmt.Errorf("write log segment %s at offset %d: the log writes nothing more; check the disk, "+
			"then start the agent again: %w", l.fs.Path(segmentName(w.tail.num)), w.tail.end, err)
	}
	l.lacksSpace.Store(false)
	w.frame++
	l.durableFrame.Store(w.frame)
	w.last = w.tail.end
	w.tail.end += int64(n)
	w.tail.durable.Store(w.tail.end)
	l.steps.Add(1)
	took := time.Since(l.opened) - from
	l.lastWrite.Store(int64(took))
	l.flushes.note(n, took)
	if l.opt.OnSync != nil {
		l.opt.OnSync(took, n, served)
	}
	return nil
}

// awaitSpaceAfter waits after a write has failed for lack of space, and reports whether to retry.
// That can happen on copy-on-write file systems (ZFS, btrfs), where preallocating a segment
// reserves no space. The retry writes the whole frame again, so a partial write does no harm.
func (l *Log) awaitSpaceAfter(err error) (again bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.warnFull(err)
	return l.awaitSpace()
}

// buffer returns n bytes of aligned memory. It reuses the same buffer while that is large enough.
func (l *Log) buffer(n int) []byte {
	switch full := max(l.maxFrame(), maxFrameBytes) + spareBufferBytes; {
	case n <= len(l.w.buf):
	case n > full:
		return disk.AlignedBytes(n)
	case n > smallFrameBytes:
		l.w.buf = disk.HugeBytes(full &^ (disk.BlockBytes - 1))
	default:
		l.w.buf = disk.AlignedBytes(max(2*n, 64<<10))
	}
	return l.w.buf[:n]
}

// publish makes the records of a durable frame visible in their groups. start is the frame's offset
// in the tail.
func (l *Log) publish(recs []record, start int64) {
	for i := range recs {
		r := &recs[i]
		g := r.owner
		switch r.kind {
		case kindEntry, kindIndirect:
			place := uint32(start) + r.place // below 2^32: segments have at most 2 GiB
			l.w.entries++
			g.put(r.index, r.ref(l.w.tail.num, place), r.entry)
		case kindState:
			l.w.freed = g.settle(r.hard, r.index) || l.w.freed
			g.next.saved, g.next.savedTerm = r.index, r.term
		case kindReset:
			g.reset(r.index, r.term)
			g.next.saved, g.next.savedTerm = r.index, r.term
			g.next.reset = false
			l.w.freed = true
		case kindRemove:
			g.reset(0, 0)
			l.mu.Lock()
			delete(l.groups, g.id)
			l.mu.Unlock()
			l.w.freed = true
		}
	}
}

// publishHardStates makes the hard states visible that need not be durable yet. They are written
// with the next frame.
func (l *Log) publishHardStates() {
	for _, g := range l.w.dirty {
		g.mu.Lock()
		g.unsaved += g.next.hard.commit - g.hard.commit
		g.hard = g.next.hard
		g.mu.Unlock()
	}
}

// state makes a group's state record.
func (g *Group) state(base, term uint64, hard hardState, last uint64) record {
	return record{kind: kindState, group: g.id, index: base, term: term, hard: hard, last: last, owner: g}
}

// nextBase returns the base that the group will have, and its term.
func (g *Group) nextBase() (index, term uint64) {
	if g.next.reset {
		return g.next.base, g.next.baseTerm
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.base, g.baseTerm
}
