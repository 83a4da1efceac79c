package group

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Entries whose bytes go to their object first (volume/plan.go) wait for that here, and so does all that follows them in this group. The log,
// which is that of all groups, does not.

// batchBytes is how much is deposited at once.
const batchBytes = 4 << 20

// Buffer is the memory through which a node's groups deposit, one at a time.
type Buffer chan []byte

// NewBuffer takes no memory before it is used.
func NewBuffer() Buffer {
	b := make(Buffer, 1)
	b <- nil
	return b
}

// depositQueue holds appends on their way to the log. Raft bounds it, and wal.Log.AwaitRoom.
type depositQueue struct {
	due     chan struct{}  // there are some (1 buffered)
	since   atomic.Int64   // when the batch under way began, by the group's clock; 0: there is none
	took    atomic.Int64   // nanoseconds, of the last batch; 0: large writes are logged
	entries []volume.Entry // the baton holder's, to use the memory again

	mu      sync.Mutex
	appends []queuedAppend // each stays until the log has it
	closed  bool
}

type queuedAppend struct {
	wal.Append
	deposits []*volume.IndirectWrite
	arrived  func()
}

// toLog is the way of every append. Baton holder only.
func (g *Group) toLog(a wal.Append) {
	q, deposits := &g.deposits, g.plan(a.Entries)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.appends)+len(deposits) == 0 || q.closed {
		g.logWakePending = g.logWakePending || a.Lend
		g.wal.Append(a)
		return
	}
	a.Lend = false
	q.appends = append(q.appends, queuedAppend{a, deposits, g.wal.Expect(a.Entries)})
	select {
	case q.due <- struct{}{}:
	default:
	}
}

func (g *Group) plan(entries []*raftpb.Entry) []*volume.IndirectWrite {
	if g.Volume == nil || len(entries) == 0 {
		return nil
	}
	q := &g.deposits
	q.entries = appendEntries(q.entries[:0], entries)
	deposits := g.Volume.Plan(q.entries, func() bool { return g.host.Room().Bytes() >= g.opt.ReserveBytes && g.host.Deposits() })
	clear(q.entries)
	if n := len(deposits); n > 0 {
		g.early.await(deposits[n-1].Index())
	} else if len(entries[0].GetData()) >= largeBytes {
		q.took.Store(0)
	}
	return deposits
}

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

// depositLoop works until the group closes. What is left then is logged whole.
func (g *Group) depositLoop() {
	q := &g.deposits
	for g.ctx.Err() == nil {
		n, deposits := q.batch()
		if n == 0 {
			select {
			case <-q.due:
			case <-g.ctx.Done():
			}
			continue
		}
		g.deposit(deposits)
		q.mu.Lock()
		g.logQueued(n)
		q.mu.Unlock()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	g.logQueued(len(q.appends))
	q.closed = true
}

// batch tells how many appends come next, with their deposits. It ends behind small ones, for which somebody waits.
func (q *depositQueue) batch() (n int, deposits []*volume.IndirectWrite) {
	q.mu.Lock()
	defer q.mu.Unlock()
	bytes := 0
	for _, a := range q.appends {
		if len(a.deposits) > 0 && bytes >= batchBytes {
			break
		}
		for _, e := range a.Entries {
			bytes += len(e.GetData())
		}
		if len(a.deposits) == 0 && len(a.Entries) > 0 {
			bytes = batchBytes
		}
		n, deposits = n+1, append(deposits, a.deposits...)
	}
	return n, deposits
}

// deposit stores what it can.
func (g *Group) deposit(deposits []*volume.IndirectWrite) {
	if len(deposits) == 0 {
		return
	}
	q, began := &g.deposits, g.opt.Clock()
	q.since.Store(max(int64(began), 1))
	defer q.since.Store(0)
	if err := g.host.KeepReceipts(); err != nil {
		g.Log.Debug("large writes are logged whole", "err", err)
		return
	}
	buf := <-g.opt.Buffer
	if buf == nil {
		buf = disk.HugeBytes(batchBytes)
	}
	err := g.Volume.Store(deposits, buf)
	g.opt.Buffer <- buf
	q.took.Store(int64(g.opt.Clock() - began))
	if err != nil {
		g.Fail(err)
	}
}

// logQueued gives the first n appends to the log. The queue's mu is held.
func (g *Group) logQueued(n int) {
	q := &g.deposits
	for _, a := range q.appends[:n] {
		a.Briefs = make([]wal.IndirectEntry, len(a.Entries))
		for _, d := range a.deposits {
			b := &a.Briefs[d.Index()-a.Entries[0].GetIndex()]
			if b.Data, b.CRC = d.Receipt(); b.Data != nil {
				g.count.deposited.Add(d.Bytes())
			}
		}
		a.Lend = true // one frame for all
		g.wal.Append(a.Append)
		a.arrived()
	}
	g.wal.Wake()
	q.appends = slices.Delete(q.appends, 0, n)
}

// stuck reports whether a batch has taken so long that the disk may hang.
func (q *depositQueue) stuck(now time.Duration) bool {
	since := time.Duration(q.since.Load())
	return since != 0 && now-since >= applyPatience
}

// diskTime is about how long this node's disk takes to make a large entry durable. Twice that is allowed for (large.learn), so that batches grow
// to their full size; with guests, who wait behind them, they stay small.
func (g *Group) diskTime(guests bool) time.Duration {
	took := time.Duration(g.deposits.took.Load())
	if guests {
		took /= 2
	}
	return g.wal.LastWrite() + took
}
