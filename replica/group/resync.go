package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/volume"
	"trinas/replica/wal"
)

// A member whose next entry has left the leader's log gets a snapshot. The message carries the
// cluster's state whole, but of a volume only the index: the member fetches the table and the
// extents that changed since what it has (volume.Restore), from whoever leads at that moment, and
// then follows the log. Raft hands out no entries meanwhile; what it wants written to the log waits
// (group.deferred), since the log begins anew behind the snapshot.

// install hands a snapshot to the applier, behind the entries that were committed before it, once nothing is being deposited.
func (g *Group) install(m *raftpb.Message) {
	g.installing = true
	g.toLog(wal.Append{Group: g.store.Group, Done: func(error) { g.queue.put(applyJob{msg: m}) }})
}

// appendVote has the log keep the term and the vote that are in m, and answers who asked for the vote, while
// a snapshot is being installed: the primary may be lost meanwhile, and without this vote there might be
// no other to fetch from. What is left of m it returns.
func (g *Group) appendVote(m *raftpb.Message) (rest *raftpb.Message) {
	rest = &raftpb.Message{Type: m.Type, To: m.To, From: m.From, Entries: m.GetEntries(), Snapshot: m.GetSnapshot()}
	var answers []*raftpb.Message
	for _, r := range m.GetResponses() {
		switch r.GetType() {
		case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
			answers = append(answers, r)
		default:
			rest.Responses = append(rest.Responses, r)
		}
	}
	a := wal.Append{Group: g.store.Group, Done: func(err error) { g.answer(answers, false, err) }}
	if m.Term != nil || m.Vote != nil || m.Commit != nil {
		a.Sync = g.noteVote(m)
		// The log does not reach to the snapshot's commit index yet.
		a.HardState = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: proto.Uint64(g.store.HardState().GetCommit())}
	}
	g.toLog(a)
	return rest
}

// deferAppend keeps what Raft wants written after a snapshot that is being installed, which may take hours, and
// drops what is needless by m: all before another snapshot, entries that m cuts, answers that
// m repeats. So it is bounded by the entries that a primary sends ahead.
func (g *Group) deferAppend(m *raftpb.Message) {
	whole := !raft.IsEmptySnap(m.GetSnapshot())
	g.deferred = slices.DeleteFunc(g.deferred, func(d *raftpb.Message) bool {
		is, es := d.GetEntries(), m.GetEntries()
		switch {
		case whole || len(is) == 0 && raft.IsEmptySnap(d.GetSnapshot()):
			return true
		default:
			return len(is) > 0 && len(es) > 0 && is[0].GetIndex() >= es[0].GetIndex() && raft.IsEmptySnap(d.GetSnapshot())
		}
	})
	g.deferred = append(g.deferred, m)
}

// restore makes the snapshot this member's state, then its log. Called by the applier. A crash
// between the two leaves a checkpoint that is ahead of the log, which Open mends.
func (g *Group) restore(m *raftpb.Message) error {
	meta := m.GetSnapshot().GetMetadata()
	index, term := meta.GetIndex(), meta.GetTerm()
	var err error
	if sn, ok := g.sm.(snapshotter); ok {
		var conf []byte
		if conf, err = proto.Marshal(meta.GetConfState()); err == nil {
			err = sn.Restore(m.GetSnapshot().GetData(), index, term, conf)
		}
	} else if err = g.applyOwnLog(g.store.HardState().GetCommit()); err == nil && g.applied.get() < index {
		// Not another time for one that was sent while the last was being installed.
		err = g.resyncVolume(index)
	}
	if err != nil {
		return fmt.Errorf("install the snapshot at %d of %s: %w", index, g.Name, err)
	}
	at, _ := g.sm.Applied()
	g.applied.set(at)
	g.post(event{call: func() {
		g.lease.count(g.view.Load(), g.raft.Status().Config.Voters)
		g.store.Reset(index, term, nil)
		g.durable = 0
		answers := m.GetResponses()
		g.toLog(wal.Append{Group: g.store.Group, Entries: m.GetEntries(), Sync: true,
			HardState: &raftpb.HardState{Term: proto.Uint64(g.term), Vote: proto.Uint64(g.vote), Commit: proto.Uint64(index)},
			Done:      func(err error) { g.answer(answers, false, err) }})
		g.installing = false
		waiting := g.deferred
		g.deferred = nil
		for _, m := range waiting {
			g.append(m)
		}
	}})
	return nil
}

// applyOwnLog applies what this node's log still holds up to commit, which is known to be committed. A snapshot
// can come right after a start, before Raft has handed that out, and what is not applied would be copied.
// Called by the applier.
func (g *Group) applyOwnLog(commit uint64) error {
	last, err := g.store.LastIndex()
	if err != nil {
		return err
	}
	end := min(commit, last)
	for g.applied.get() < end {
		es, err := g.store.Group.Entries(g.applied.get()+1, end+1, maxApplyBytes)
		if errors.Is(err, raft.ErrCompacted) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, e := range es {
			if e.GetType() != raftpb.EntryNormal {
				return nil // Raft has the snapshot's configuration, which is a later one
			}
			if err := g.applyEntry(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// errSource: the replica to copy from did not answer; another try may find it or another one.
var errSource = errors.New("cannot fetch from the primary")

// resyncVolume brings the volume to an index of at least index.
func (g *Group) resyncVolume(index uint64) error {
	g.Log.Info("resync begins", "event", "resync-begin", "from", g.applied.get(), "to", index)
	began := time.Now()
	g.resync.begin()
	defer g.resync.leave()
	for try := 0; ; try++ {
		err := g.resyncOnce(index)
		if err == nil {
			p := g.resync.get()
			g.count.resyncs.Add(1)
			g.count.resyncBytes.Add(p.DoneBytes)
			g.Log.Info("resync is done", "event", "resync-end", "bytes", p.DoneBytes, "took", time.Since(began).Round(time.Millisecond))
			return nil
		}
		if g.ctx.Err() != nil {
			return ErrClosed
		}
		if !errors.Is(err, errSource) {
			return err
		}
		g.Log.Debug("resync is interrupted", "err", err)
		g.resync.interrupted(err)
		select {
		case <-time.After(min(retryFirst<<min(try, 10), time.Second)):
		case <-g.ctx.Done():
			return ErrClosed
		}
	}
}

// resyncOnce is one try.
func (g *Group) resyncOnce(index uint64) error {
	g.readers.exclude()
	defer g.readers.admit()
	table, err := g.fetchTable(index)
	if err == nil {
		err = g.freeBy(table)
	}
	if err == nil {
		err = g.saveCommit(g.Volume.LastReceipt())
	}
	if err == nil {
		err = g.Volume.Restore(g.ctx, table, g.fetchObject, g.resync.progress)
		g.settleSoon() // also after a failure: the log may bring the rest
	}
	if err == nil {
		g.resync.end()
	}
	return err
}

// fetchTable gets the volume's table from the primary, in chunks of one and the same table.
func (g *Group) fetchTable(least uint64) ([]byte, error) {
	var table []byte
	var index uint64
	for {
		req := binary.LittleEndian.AppendUint64([]byte{callTable}, g.ID)
		req = binary.LittleEndian.AppendUint64(req, least)
		req = binary.LittleEndian.AppendUint64(req, index)
		req = binary.LittleEndian.AppendUint64(req, uint64(len(table)))
		b, err := g.fromPrimary(g.ctx, req)
		if err != nil {
			return nil, err
		}
		if len(b) < 16 {
			return nil, fmt.Errorf("%w: its answer is cut short", errSource)
		}
		index = binary.LittleEndian.Uint64(b)
		total := binary.LittleEndian.Uint64(b[8:])
		table = append(table, b[16:]...)
		switch {
		case total > mostTableBytes || uint64(len(table)) > total || len(b) == 16 && total > 0:
			return nil, fmt.Errorf("%w: its table of %d bytes does not come whole", errSource, total)
		case uint64(len(table)) == total:
			return table, nil
		}
	}
}

// fetchObject is volume.Fetch, at the rate of Options and as far as the disk has room.
func (g *Group) fetchObject(ctx context.Context, id volume.FileID, off uint64, p []byte) error {
	if err := g.awaitRoom(ctx); err != nil {
		return err
	}
	req := binary.LittleEndian.AppendUint64([]byte{callObject}, g.ID)
	req = binary.LittleEndian.AppendUint64(req, uint64(id))
	req = binary.LittleEndian.AppendUint64(req, off)
	req = binary.LittleEndian.AppendUint32(req, uint32(len(p)))
	b, err := g.fromPrimary(ctx, req)
	if err != nil {
		return err
	}
	if len(b) != len(p) {
		return fmt.Errorf("%w: %d bytes instead of %d", errSource, len(b), len(p))
	}
	copy(p, b)
	g.net.Free(b)
	return g.keepRate(ctx, len(p))
}

// keepRate waits until n bytes more keep to the rate of Options. There is no limit while the primary's writes wait, perhaps for this
// replica. A slow rate must not look like a lost snapshot: the primary hears of this member all the while (snapshotQuiet).
func (g *Group) keepRate(ctx context.Context, n int) error {
	rate := g.opt.ResyncBytesPerSecond
	for most := int(rate) * int(snapshotQuiet/2/time.Second); rate > 0 && !g.resync.awaited.Load(); n -= most {
		if err := g.resync.pace.Wait(ctx, min(n, most), rate); err != nil || n <= most {
			return err
		}
		req := binary.LittleEndian.AppendUint64([]byte{callObject}, g.ID)
		_, _ = g.fromPrimary(ctx, append(req, make([]byte, 20)...)) // no bytes of no file; what is wrong shows with the next fetch
	}
	return nil
}

// fromPrimary calls the primary. Every failure is errSource. The limit for a fallback link holds even while writes wait: if corosync
// were starved there, nodes would be fenced.
func (g *Group) fromPrimary(ctx context.Context, req []byte) ([]byte, error) {
	leader := g.view.Load().Leader
	if leader == 0 || leader == g.self {
		return nil, fmt.Errorf("%w: there is none", errSource)
	}
	calling, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	b, err := g.net.Call(calling, leader, req)
	if err == nil && g.host.OnFallback(leader) {
		err = g.opt.FallbackPace.Wait(ctx, len(b), g.opt.FallbackBytesPerSecond)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: node %d: %w", errSource, leader, err)
	}
	return b, nil
}

// RenewTable makes this replica's table the primary's, and returns when that is done.
func (g *Group) RenewTable(ctx context.Context) error {
	last, resume := g.Volume.PauseDeposits() // the log goes on, and Restore would take their bytes
	if g.applied.wait(ctx, last) != nil {
		resume()
		return ctx.Err()
	}
	done := make(chan error, 1)
	g.queue.put(applyJob{do: func() error {
		defer resume()
		err := g.resyncOnce(g.applied.get())
		if err == nil {
			at, _ := g.sm.Applied()
			g.applied.set(at)
		}
		g.resync.end()
		done <- err
		if errors.Is(err, errSource) || g.ctx.Err() != nil {
			return nil // as before, but for newer bytes of what the log changes anyway
		}
		return err
	}})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-g.ctx.Done():
		return ErrClosed
	}
}
