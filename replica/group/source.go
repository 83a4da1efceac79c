package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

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
	tableChunkBytes = 4 << 20
	mostTableBytes  = 1 << 30
	tableKeep       = time.Minute // how long the source keeps a table for the next chunk request
)

// answerTable returns a chunk of the volume's table to node from. The table is at index least or
// later, and least is known to be committed. An index of 0 requests a new table; any other value
// requests more of the table at that index. Only the leader answers, because it has every committed
// entry, at least in its log.
func (g *Group) answerTable(from, least, index, off uint64, reply []byte) ([]byte, error) {
	v := g.view.Load()
	if v.Leader != g.self {
		return nil, ErrNotPrimary
	}
	g.source.noteAsked(from, g.opt.Clock())
	if g.applied.get() < least {
		// A new leader normally learns its predecessor's commit index only when its own first entry
		// is committed. Here the request proves that least is committed.
		g.queue.put(applyJob{do: func() error { return g.applyOwnLog(least) }})
		return nil, ErrNotPrimary // the requester retries
	}
	g.source.Lock()
	defer g.source.Unlock()
	if index == 0 {
		table, at, err := g.Volume.EncodeTable()
		if err != nil {
			return nil, err
		}
		g.source.table, g.source.index = table, at
	}
	s := &g.source
	if index != 0 && index != s.index || off > uint64(len(s.table)) {
		return nil, errors.New("another table was asked for meanwhile: begin again")
	}
	if s.drop != nil {
		s.drop.Stop()
	}
	s.drop = time.AfterFunc(tableKeep, s.forget)
	if s.given == nil {
		s.given = map[uint64]*View{}
	}
	s.given[from] = v
	reply = binary.LittleEndian.AppendUint64(reply, s.index)
	reply = binary.LittleEndian.AppendUint64(reply, uint64(len(s.table)))
	return append(reply, s.table[off:min(off+tableChunkBytes, uint64(len(s.table)))]...), nil
}

// answerObject returns a range of an object to node from. The data is at least as new as the
// requester's table, because this leader has either applied everything that was committed before
// its term or sent that table itself in this term. Damaged blocks are repaired first, and are never
// sent.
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
	err := g.Volume.ReadObject(id, off, reply[at:])
	for bad := badBlock(err); bad != nil; bad = badBlock(err) {
		if err := g.host.Mend(ctx, bad); err != nil {
			return nil, err // the requester stores nothing and retries
		}
		err = g.Volume.ReadObject(id, off, reply[at:])
	}
	return reply, err
}

// tableSource caches the encoded table while the leader is sending it.
type tableSource struct {
	sync.Mutex
	table []byte
	index uint64
	drop  *time.Timer
	given map[uint64]*View         // the leadership in which each node last received a table
	asked map[uint64]time.Duration // time of each node's last request, on the group's clock
}

func (s *tableSource) noteAsked(node uint64, now time.Duration) {
	s.Lock()
	defer s.Unlock()
	if s.asked == nil {
		s.asked = map[uint64]time.Duration{}
	}
	s.asked[node] = now
}

func (s *tableSource) lastAsked(node uint64) time.Duration {
	s.Lock()
	defer s.Unlock()
	return s.asked[node]
}

// snapshotQuiet is how long a member that was sent a snapshot may go without fetching anything
// before it is sent another. If the first snapshot did arrive, the second only causes a small
// additional resync.
const snapshotQuiet = 5 * time.Second

// resendSnapshots reports snapshots that appear to be lost as failed, so that Raft sends them
// again. Raft would otherwise wait for the response forever. The leader calls it on each tick. Raft
// loop owner only.
func (g *Group) resendSnapshots(now time.Duration) {
	var lost []uint64
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if pr.State != tracker.StateSnapshot {
			delete(g.snapshots, id)
			return
		}
		since, known := g.snapshots[id]
		if !known {
			g.snapshots[id] = now
		} else if now-max(since, g.source.lastAsked(id)) >= snapshotQuiet {
			lost = append(lost, id)
		}
	})
	for _, id := range lost {
		delete(g.snapshots, id)
		g.raft.ReportSnapshot(id, raft.SnapshotFailure)
	}
}

// gave reports whether node received a table during the leadership v.
func (s *tableSource) gave(node uint64, v *View) bool {
	s.Lock()
	defer s.Unlock()
	return s.given[node] == v
}

func (s *tableSource) forget() {
	s.Lock()
	defer s.Unlock()
	s.table, s.index = nil, 0
}
