package group

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/admit"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// An indirect write stores its data in the object before its entry is logged
// (volume/plan.go). The append waits in a queue here until the data is stored, and so do all later
// appends of this group. The log, which all groups share, does not wait.

// batchBytes is the amount of data in one batch of indirect writes. largeBatchBytes replaces it for a copy
// on a disk with a slow flush (volume/copytarget.go).
const batchBytes, largeBatchBytes = 4 << 20, 8 << 20

// indirectWriteQueue holds the appends that wait for indirect writes on their way to the log. Raft and
// wal.Log.AwaitQueue bound its size.
type indirectWriteQueue struct {
	due     chan struct{}  // signals that appends are queued (1 buffered)
	since   atomic.Int64   // start of the batch in flight, by the group's clock; 0 if none
	took    atomic.Int64   // duration of the last batch in ns; 0 if large writes are logged whole
	entries []volume.Entry // scratch space for the owner of the Raft loop
	fast    bool           // the last batch was stored at fastBytesPerSecond; only indirectWriteLoop uses it

	mu      sync.Mutex
	appends []queuedAppend // each stays here until it is submitted to the log
	closed  bool
}

type queuedAppend struct {
	wal.Append
	indirectWrites []*volume.IndirectWrite
	arrived        func()
}

// toLog submits an append to the log, or queues it if it or an earlier append has indirect writes
// pending. Every append passes through here. Only the owner of the Raft loop may call it.
func (g *Group) toLog(a wal.Append) {
	q, indirectWrites := &g.indirectWrites, g.plan(a.Entries)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.appends)+len(indirectWrites) == 0 || q.closed {
		g.logWakePending = g.logWakePending || a.Lend
		g.wal.Append(a)
		return
	}
	a.Lend = false
	arrived := func() {}
	if !g.opt.OwnDisk { // otherwise this disk would hold back the entries of all groups
		arrived = g.wal.Expect(a.Entries)
	}
	q.appends = append(q.appends, queuedAppend{a, indirectWrites, arrived})
	select {
	case q.due <- struct{}{}:
	default:
	}
}

func (g *Group) plan(entries []*raftpb.Entry) []*volume.IndirectWrite {
	if g.Volume == nil || len(entries) == 0 {
		return nil
	}
	q := &g.indirectWrites
	q.entries = appendEntries(q.entries[:0], entries)
	slowFlush := slices.ContainsFunc(q.entries, isLarge) && g.measureFlush()
	indirectWrites := g.Volume.Plan(q.entries, func() bool {
		// Each sync holds up the small writes on the log's disk for two flushes. Only a copy is worth that.
		return !(slowFlush && !g.opt.OwnDisk && g.HasSmallWrites() && !g.batchesCopy()) &&
			g.space.measured().usableBytes() >= g.opt.ReserveBytes && g.allowsIndirectWrites()
	})
	clear(q.entries)
	if n := len(indirectWrites); n > 0 {
		g.earlyApply.await(indirectWrites[n-1].Index())
	} else if len(entries[0].GetData()) >= admit.LargeBytes {
		q.took.Store(0)
	}
	return indirectWrites
}

func isLarge(e volume.Entry) bool { return len(e.Data) >= admit.LargeBytes }

// measureFlush reports whether the volume's disk has a slow flush, and tells the volume. Only the log's disk
// gets enough small synced writes for a measurement. On another one, a flush takes at least a seek.
func (g *Group) measureFlush() (slow bool) {
	took := g.wal.FlushTime()
	if g.opt.OwnDisk {
		_, took = g.Volume.WritebackBacklog()
	}
	slow = took >= wal.SlowFlush
	g.Volume.SetSlowFlush(slow)
	g.Volume.DetectCopies(slow && !g.opt.OwnDisk)
	return slow
}

func (g *Group) batchesCopy() bool { return g.Volume != nil && g.Volume.BatchesCopy() }

func appendEntries(to []volume.Entry, entries []*raftpb.Entry) []volume.Entry {
	for _, e := range entries {
		to = append(to, entryOf(e))
	}
	return to
}

func entryOf(e *raftpb.Entry) volume.Entry {
	if e.GetType() != raftpb.EntryNormal {
		return volume.Entry{Index: e.GetIndex()}
	}
	return volume.Entry{Index: e.GetIndex(), Data: e.GetData()}
}

// indirectWriteLoop stores queued indirect writes and logs their appends until the group closes. Appends
// that are still queued then are logged with their full data.
func (g *Group) indirectWriteLoop() {
	q := &g.indirectWrites
	for g.ctx.Err() == nil {
		n, indirectWrites := q.batch(g.batchesCopy())
		if n == 0 {
			select {
			case <-q.due:
			case <-g.ctx.Done():
			}
			continue
		}
		g.storeIndirectWrites(indirectWrites)
		q.mu.Lock()
		g.logQueued(n)
		q.mu.Unlock()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	g.logQueued(len(q.appends))
	q.closed = true
}

// batch returns the number of queued appends in the next batch, and their indirect writes. The
// batch takes no more indirect writes after an append of small entries, because a client is waiting
// for those. In a copy it does, or a busy guest would leave each write with a sync of its own.
func (q *indirectWriteQueue) batch(isCopy bool) (n int, indirectWrites []*volume.IndirectWrite) {
	q.mu.Lock()
	defer q.mu.Unlock()
	bytes, limit := 0, batchBytes
	if isCopy {
		limit = largeBatchBytes
	}
	for _, a := range q.appends {
		if len(a.indirectWrites) > 0 && bytes >= limit {
			break
		}
		for _, e := range a.Entries {
			bytes += len(e.GetData())
		}
		if len(a.indirectWrites) == 0 && len(a.Entries) > 0 && !isCopy {
			bytes = limit
		}
		n, indirectWrites = n+1, append(indirectWrites, a.indirectWrites...)
	}
	return n, indirectWrites
}

// storeIndirectWrites stores the data of as many of the indirect writes as it can. The others are logged with
// their full data.
func (g *Group) storeIndirectWrites(indirectWrites []*volume.IndirectWrite) {
	if len(indirectWrites) == 0 {
		return
	}
	q, began := &g.indirectWrites, g.opt.Clock()
	q.since.Store(max(int64(began), 1))
	defer q.since.Store(0)
	if err := g.prepareIndirectEntries(); err != nil {
		g.Log.Debug("large writes are logged whole", "err", err)
		return
	}
	buf, owner := g.takeBuffer(q.fast)
	storing := g.opt.Clock()
	err := g.Volume.Store(indirectWrites, buf)
	q.fast = isFast(indirectWrites, g.opt.Clock()-storing)
	owner <- buf
	q.took.Store(int64(g.opt.Clock() - began))
	if err != nil {
		g.Fail(err)
	}
}

// logQueued submits the first n queued appends to the log. The caller must hold the queue's mu.
func (g *Group) logQueued(n int) {
	q := &g.indirectWrites
	for _, a := range q.appends[:n] {
		a.Briefs = make([]wal.IndirectEntry, len(a.Entries))
		for _, d := range a.indirectWrites {
			b := &a.Briefs[d.Index()-a.Entries[0].GetIndex()]
			if b.Data, b.CRC = d.IndirectEntry(); b.Data != nil {
				g.count.written.Add(d.Bytes())
			}
		}
		a.Lend = true // wake the log only once, so that all share one frame
		g.wal.Append(a.Append)
		a.arrived()
	}
	g.wal.Wake()
	q.appends = slices.Delete(q.appends, 0, n)
}

// stuck reports whether the batch in flight has taken so long that the disk may be hanging.
func (q *indirectWriteQueue) stuck(now time.Duration) bool {
	since := time.Duration(q.since.Load())
	return since != 0 && now-since >= applyPatience
}
