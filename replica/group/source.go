package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/remote"
	"trinas/replica/volume"
)

// This file is the leader's side of a resync.
//
// A member that is installing a snapshot appends no entries until it has finished. A new leader may
// need exactly that member to commit, for example if the third of three members is lost. The first
// entry of its term then cannot be applied before the resync ends. So a leader acts as a resync
// source even before it may serve reads. This is safe because the table only has to be as new as
// the snapshot, and the objects as new as the table.

const (
	tableChunkBytes   = 4 << 20
	entriesChunkBytes = 1 << 20
	tableKeep         = time.Minute // how long the source keeps a table for the next chunk request
)

// beginAnswer admits a resync's request from node from. The request proves that the entries up to
// least are committed, and needs a source that has applied them. Only the leader answers, because it
// has every committed entry, at least in its log.
func (g *Group) beginAnswer(from, least uint64) (*View, error) {
	v := g.view.Load()
	if v.Leader != g.self {
		return nil, ErrNotPrimary
	}
	g.source.noteAsked(from, g.opt.Clock())
	if g.opt.DiskHealth.IsStalled() { // each retry would queue another read of the same bad sector
		return nil, errors.New("its disk does not answer")
	}
	if g.applied.get() < least {
		// A new leader normally learns its predecessor's commit index only when its own first entry
		// is committed, which may have to wait for this very resync.
		g.queue.put(applyJob{do: func() error { return g.applyOwnLog(least) }})
		return nil, errors.New("it has yet to apply its log") // the requester retries
	}
	return v, nil
}

// answerTable returns a chunk of the volume's table, at index least or later, to node from. An index
// of 0 requests a new table; any other value requests more of the table at that index.
func (g *Group) answerTable(from, least, index, off uint64, reply []byte) ([]byte, error) {
	v, err := g.beginAnswer(from, least)
	if err != nil {
		return nil, err
	}
	table := g.source.tableOf(from)
	if index == 0 {
		if table, err = g.Volume.FreezeTable(); err != nil {
			return nil, err
		}
	}
	if table == nil || index != 0 && index != table.Index() || off > uint64(table.EncodedBytes()) {
		return nil, fmt.Errorf("that table is no longer available: %w", remote.ErrTableGone)
	}
	g.source.keep(from, table, v)
	reply = binary.LittleEndian.AppendUint64(reply, table.Index())
	reply = binary.LittleEndian.AppendUint64(reply, uint64(table.EncodedBytes()))
	return table.AppendRange(reply, int64(off), tableChunkBytes), nil
}

// The first byte of the answer to callEntries.
const (
	entriesFollow    = 0
	entriesCompacted = 1 // the requester needs a new table
	entriesDiverged  = 2 // the leader's entry at the requester's index has another term
)

// answerEntries returns the applied entries after the one at index, which must have the given term.
// An index of 0 only asks about the table. The numbers below are sizes in bytes:
//
//	| status 1 | the last index available 8 | the table's memory 8 |
//	entries, each: | term 8 | type 1 | length 4 | data ... |
func (g *Group) answerEntries(from, least, index, term uint64, reply []byte) ([]byte, error) {
	if _, err := g.beginAnswer(from, max(least, index)); err != nil {
		return nil, err
	}
	last, err := g.store.LastIndex()
	if err != nil {
		return nil, err
	}
	status := byte(entriesFollow)
	switch own, err := g.store.Term(index); {
	case index == 0 || errors.Is(err, raft.ErrCompacted):
		status = entriesCompacted
	case err == nil && own != term:
		status = entriesDiverged
	}
	last = min(last, g.applied.get())
	var entries []*raftpb.Entry
	if status == entriesFollow && index < last {
		if entries, err = g.store.Group.Entries(index+1, last+1, entriesChunkBytes); err != nil {
			status = entriesCompacted // a newer table also replaces entries that cannot be read
		}
	}
	reply = binary.LittleEndian.AppendUint64(append(reply, status), last)
	return g.appendFetched(binary.LittleEndian.AppendUint64(reply, uint64(g.Volume.TableMemory())), entries), nil
}

// appendFetched encodes entries for answerEntries. It restores the data of indirect entries, unless
// that has changed since, or the requester is behind by more than the log would hold. The requester
// then fetches that data like any that it lacks, within its rate limit.
func (g *Group) appendFetched(reply []byte, entries []*raftpb.Entry) []byte {
	start := len(reply)
	isFarBehind := sync.OnceValue(func() bool { return g.isBeyondLogLimit(entries[0].GetIndex()) })
	for _, e := range entries {
		data := e.GetData()
		if own := entryOf(e); volume.IsIndirectEntry(own.Data) && !isFarBehind() {
			if whole, err := g.Volume.ResolveEntry(own); err == nil {
				data = whole
			}
		}
		reply = append(binary.LittleEndian.AppendUint64(reply, e.GetTerm()), byte(e.GetType()))
		reply = append(binary.LittleEndian.AppendUint32(reply, uint32(len(data))), data...)
		if len(reply)-start >= entriesChunkBytes {
			break
		}
	}
	return reply
}

// answerChecked answers a volume.BlockRequest with data that is at least as new as the entry least. A
// block that cannot be repaired is sent as a failing one, so that it does not stop the resync.
func (g *Group) answerChecked(ctx context.Context, from, least uint64, request, reply []byte) ([]byte, error) {
	if _, err := g.beginAnswer(from, least); err != nil {
		return nil, err
	}
	// A vote needs a commit, which may be waiting for this resync. So its failure stops nothing.
	checked, _ := g.compareWithPeers(ctx, volume.RequestedExtents(request), from)
	var unrepairable []volume.ExtentAt
	for {
		answer, err := g.Volume.AnswerPastDisputes(request, reply, unrepairable, checked.Disputes)
		bad := badBlock(err)
		if bad == nil {
			return answer, err
		}
		if err := g.repairBlock(ctx, bad); badBlock(err) != nil {
			unrepairable = append(unrepairable, volume.ExtentOf(bad))
		} else if err != nil {
			return nil, err
		}
	}
}

// answerBlocks is answerChecked for a replica up to release 0.3.0, which cannot be told that a block
// fails.
func (g *Group) answerBlocks(ctx context.Context, from, least uint64, request, reply []byte) (answer []byte, err error) {
	if _, err := g.beginAnswer(from, least); err != nil {
		return nil, err
	}
	err = g.readRepaired(ctx, func() error {
		answer, err = g.Volume.AnswerBlocks(request, reply)
		return err
	})
	return answer, err
}

// readRepaired calls read, and again after each repair of a damaged block that it has met. Damaged
// blocks are never sent.
func (g *Group) readRepaired(ctx context.Context, read func() error) error {
	err := read()
	for bad := badBlock(err); bad != nil; bad = badBlock(err) {
		if err := g.repairBlock(ctx, bad); err != nil {
			return err // the requester stores nothing and retries
		}
		err = read()
	}
	return err
}

// answerObject returns a range of an object to node from. The data is at least as new as the
// requester's table, because this leader has either applied everything that was committed before
// its term or sent that table itself in this term.
func (g *Group) answerObject(ctx context.Context, from uint64, id volume.FileID, off uint64, n uint32, reply []byte) ([]byte, error) {
	if n > volume.ExtentBytes {
		return nil, fmt.Errorf("%d bytes of an object are more than an extent", n)
	}
	v := g.view.Load()
	if v.Leader != g.self || g.applied.get() < v.readyAt && !g.source.gave(from, v) {
		return nil, ErrNotPrimary
	}
	g.source.noteAsked(from, g.opt.Clock())
	at := len(reply)
	reply = append(reply, make([]byte, n)...)
	return reply, g.readRepaired(ctx, func() error { return g.Volume.ReadObject(id, off, reply[at:]) })
}

// tableSource is what the leader remembers about the nodes that resync from it.
type tableSource struct {
	mu      sync.Mutex
	targets map[uint64]*resyncTarget
}

type resyncTarget struct {
	table *volume.FrozenTable // while it is being sent
	drop  *time.Timer
	given *View         // the leadership in which the node last received a table
	asked time.Duration // time of its last request, on the group's clock
}

// with calls do for a node's record, while holding the lock.
func (s *tableSource) with(node uint64, do func(*resyncTarget)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.targets[node] == nil {
		if s.targets == nil {
			s.targets = map[uint64]*resyncTarget{}
		}
		s.targets[node] = &resyncTarget{}
	}
	do(s.targets[node])
}

func (s *tableSource) noteAsked(node uint64, now time.Duration) {
	s.with(node, func(t *resyncTarget) { t.asked = now })
}

func (s *tableSource) askedWithin(node uint64, now, d time.Duration) (yes bool) {
	s.with(node, func(t *resyncTarget) { yes = t.asked != 0 && now-t.asked < d })
	return yes
}

func (s *tableSource) tableOf(node uint64) (table *volume.FrozenTable) {
	s.with(node, func(t *resyncTarget) { table = t.table })
	return table
}

// keep keeps a table for the node's next request, for up to tableKeep.
func (s *tableSource) keep(node uint64, table *volume.FrozenTable, v *View) {
	s.with(node, func(t *resyncTarget) {
		if t.table, t.given = table, v; t.drop != nil {
			t.drop.Stop()
		}
		t.drop = time.AfterFunc(tableKeep, func() { s.with(node, func(t *resyncTarget) { t.table = nil }) })
	})
}

// gave reports whether node received a table during the leadership v.
func (s *tableSource) gave(node uint64, v *View) (yes bool) {
	s.with(node, func(t *resyncTarget) { yes = t.given == v })
	return yes
}

// snapshotQuiet is how long a member that was sent a snapshot may go without fetching anything
// before it is sent another. If the first snapshot did arrive, the second does no harm.
const snapshotQuiet = 5 * time.Second

// resendSnapshots reports snapshots that appear to be lost as failed, so that Raft sends them
// again. Raft would otherwise wait for the response forever. The leader calls it on each tick. Raft
// loop owner only.
func (g *Group) resendSnapshots(now time.Duration) {
	var lost []uint64
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		m := &g.members.get(id).leadership
		m.resyncing = pr.State == tracker.StateProbe && g.source.askedWithin(id, now, 2*followEvery)
		switch {
		case pr.State != tracker.StateSnapshot:
			m.snapshotPending = false
		case !m.snapshotPending:
			m.snapshotPending, m.snapshotSince = true, now
		case now-m.snapshotSince >= snapshotQuiet && !g.source.askedWithin(id, now, snapshotQuiet):
			m.snapshotPending = false
			lost = append(lost, id)
		}
	})
	for _, id := range lost {
		g.raft.ReportSnapshot(id, raft.SnapshotFailure)
	}
}
