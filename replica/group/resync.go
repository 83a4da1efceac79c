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

// This file installs Raft snapshots, which for a volume means a resync.
//
// A member receives a snapshot when the next entry that it needs has been compacted out of the
// leader's log. For the cluster group, the message carries the whole state. For a volume, it
// carries only the index. The member then fetches the table and the extents that changed since its
// own state (volume.Restore) from the current leader, whichever node that is, and afterwards
// follows the log again. Raft delivers no entries to apply in the meantime. Its log writes wait in
// Group.deferred, because the log is reset to start after the snapshot.

// install queues a snapshot for the applier, behind the entries that were committed before it. It
// passes through the log queue first, so that no indirect write is still in flight.
func (g *Group) install(m *raftpb.Message) {
	g.installing = true
	g.toLog(wal.Append{Group: g.store.Group, Done: func(error) { g.queue.put(applyJob{msg: m}) }})
}

// appendVote persists the term and vote in m and sends its vote responses while a snapshot is being
// installed. It returns the rest of m. Votes cannot wait for the installation: the leader may fail
// in the meantime, and without this member's vote there might be no new leader to fetch from.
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
		// Keep the old commit index: the log does not reach the snapshot's index yet.
		a.HardState = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: proto.Uint64(g.store.HardState().GetCommit())}
	}
	g.toLog(a)
	return rest
}

// deferAppend queues the log write m until the snapshot is installed, which may take hours. It
// drops the queued messages that m supersedes: all of them if m has another snapshot, entries that
// m overwrites, and responses that m repeats. The queue is therefore bounded by the entries that a
// leader may have in flight.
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

// restore installs the snapshot in the state machine and then resets the log to it. A crash between
// the two steps leaves a checkpoint that is ahead of the log, which Open repairs. Called by the
// applier.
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
		// The index check avoids a second resync for a snapshot that was sent while the previous
		// one was being installed.
		err = g.resyncVolume(index)
	}
	if err != nil {
		return fmt.Errorf("install the snapshot at %d of %s: %w", index, g.Name, err)
	}
	at, _ := g.sm.Applied()
	g.applied.set(at)
	g.post(event{call: func() {
		g.lease.setVoters(g.view.Load(), g.raft.Status().Config.Voters)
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

// applyOwnLog applies the entries that the local log still holds up to commit, an index that is
// known to be committed. A snapshot can arrive right after startup, before Raft has delivered these
// entries, and the resync would then copy their data needlessly. Called by the applier.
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
				return nil // Raft already has the snapshot's configuration, which is newer
			}
			if err := g.applyEntry(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// errSource means that fetching from the resync source failed. A retry may reach the same source or
// a new one.
var errSource = errors.New("cannot fetch from the primary")

// resyncVolume resyncs the volume to index or later. It retries while the source is unavailable.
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

// resyncOnce makes one resync attempt.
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
		g.settleSoon() // also after a failure: replaying the log may supply the rest
	}
	if err == nil {
		g.resync.end()
	}
	return err
}

// fetchTable fetches the volume's table from the leader, at index least or later. All chunks come
// from the same version of the table.
func (g *Group) fetchTable(least uint64) ([]byte, error) {
	var table []byte
	var index uint64
	for {
		req := binary.LittleEndian.AppendUint64([]byte{callTable}, g.ID)
		req = binary.LittleEndian.AppendUint64(req, least)
		req = binary.LittleEndian.AppendUint64(req, index)
		req = binary.LittleEndian.AppendUint64(req, uint64(len(table)))
		b, err := g.callLeader(g.ctx, req)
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

// fetchObject implements volume.Fetch. It waits for free disk space and obeys the resync rate limit
// in Options.
func (g *Group) fetchObject(ctx context.Context, id volume.FileID, off uint64, p []byte) error {
	if err := g.awaitRoom(ctx); err != nil {
		return err
	}
	req := binary.LittleEndian.AppendUint64([]byte{callObject}, g.ID)
	req = binary.LittleEndian.AppendUint64(req, uint64(id))
	req = binary.LittleEndian.AppendUint64(req, off)
	req = binary.LittleEndian.AppendUint32(req, uint32(len(p)))
	b, err := g.callLeader(ctx, req)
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

// keepRate waits until n more bytes are within the resync rate limit. The limit is lifted while the
// leader's commits are stalled, because they may be waiting for this replica. During a long wait,
// keepRate sends keepalives so that the leader does not mistake a low rate for a lost snapshot
// (snapshotQuiet).
func (g *Group) keepRate(ctx context.Context, n int) error {
	rate := g.opt.ResyncBytesPerSecond
	for most := int(rate) * int(snapshotQuiet/2/time.Second); rate > 0 && !g.resync.awaited.Load(); n -= most {
		if err := g.resync.pace.Wait(ctx, min(n, most), rate); err != nil || n <= most {
			return err
		}
		req := binary.LittleEndian.AppendUint64([]byte{callObject}, g.ID)
		// The keepalive reads zero bytes of file 0. Any error will recur in the next fetch.
		_, _ = g.callLeader(ctx, append(req, make([]byte, 20)...))
	}
	return nil
}

// isLeaderMessage sends a request to the leader and wraps every failure in errSource. The rate limit
// for fallback links applies even while commits are stalled, because starving corosync on such a
// link would get nodes fenced.
func (g *Group) callLeader(ctx context.Context, req []byte) ([]byte, error) {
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

// RenewTable replaces this replica's table with the leader's and returns when that is done.
func (g *Group) RenewTable(ctx context.Context) error {
	// Pause indirect writes: the log keeps accepting entries, and Restore would discard their data.
	last, resume := g.Volume.PauseDeposits()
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
			// The replica is unchanged, except for newer data in ranges that the log will overwrite
			// anyway.
			return nil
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
