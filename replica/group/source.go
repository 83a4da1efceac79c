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

// A member that installs a snapshot writes nothing to its log before it is done. If a new primary
// needs just its vote to commit (of three, the third is lost), the term's first entry cannot be
// applied before that. So a primary is a source before it may answer reads: a table need only be as new as
// the snapshot, and objects as new as the table.

const (
	tableChunkBytes = 4 << 20
	mostTableBytes  = 1 << 30
	tableKeep       = time.Minute // a source keeps a table for its next chunk
)

// answerTable gives node from a chunk of the volume's table, at an index of at least least, which is known to
// be committed; index 0 asks for a new table, another one for more of that one. Only the primary
// answers: it has everything that is committed, in its log if not yet applied.
func (g *Group) answerTable(from, least, index, off uint64, reply []byte) ([]byte, error) {
	v := g.view.Load()
	if v.Leader != g.self {
		return nil, ErrNotPrimary
	}
	g.source.noteAsked(from, g.opt.Clock())
	if g.applied.get() < least {
		// A new primary learns what its predecessor has committed from the first entry of its own that is
		// committed, or by this.
		g.queue.put(applyJob{do: func() error { return g.applyOwnLog(least) }})
		return nil, ErrNotPrimary // it is asked again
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

// answerObject gives node from bytes of an object, as new as the table that it has at least: this primary has
// applied everything that was committed before its term, or has itself given the table in this term. Damaged bytes are
// mended first, or not given.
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
			return nil, err // who asked takes nothing, and asks again
		}
		err = g.Volume.ReadObject(id, off, reply[at:])
	}
	return reply, err
}

// tableSource is the table that a primary is sending, kept until it is sent.
type tableSource struct {
	sync.Mutex
	table []byte
	index uint64
	drop  *time.Timer
	given map[uint64]*View         // by node: the leadership in which it last got a table
	asked map[uint64]time.Duration // by node: when it last asked for something, by the group's clock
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

// snapshotQuiet is how long a member that was sent a snapshot may ask for nothing before it is sent
// another. One that has the first meanwhile takes the second for a small resync after it.
const snapshotQuiet = 5 * time.Second

// resendSnapshots sees to it that a snapshot message that was lost is sent again: Raft waits for the
// answer to it for ever. Baton holder of a leader only, each tick.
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

// gave reports whether node got a table in the leadership v.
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
