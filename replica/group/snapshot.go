package group

import (
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/wal"
)

// This file installs Raft snapshots, which for a volume means a resync.
//
// A member receives a snapshot when the next entry that it needs has been compacted out of the
// leader's log. For the cluster group, the message carries the whole state. For a volume, it carries
// only the index, and the member resyncs to that index or a later one (resync.go). Raft delivers no
// entries to apply in the meantime. Its log writes wait in Group.deferred, because the log is reset
// to start after the snapshot. The member therefore acknowledges nothing, and does not campaign.
//
// The member first applies its own log. After a restart, it then has to fetch about a tenth as much.

// install queues a snapshot for the applier, behind the entries that were committed before it. It
// passes through the log queue first, so that the earlier appends are durable.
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
		a.HardState = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: new(g.store.HardState().GetCommit())}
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
	} else if err == nil && g.checkpointed.Load() < index {
		err = g.awaitCheckpoint()
	}
	if err != nil {
		return fmt.Errorf("install the snapshot at %d of %s: %w", index, g.Name, err)
	}
	at, _ := g.sm.Applied()
	g.applied.set(at)
	own := g.ownSnapshot()
	g.post(event{call: func() {
		g.publishVoters()
		g.lease.setVoters(g.view.Load(), g.raft.Status().Config.Voters)
		g.store.Reset(index, term, nil)
		g.durable = 0
		answers := m.GetResponses()
		g.toLog(wal.Append{Group: g.store.Group, Entries: m.GetEntries(), Sync: true,
			HardState: &raftpb.HardState{Term: new(g.term), Vote: new(g.vote), Commit: new(index)},
			Done:      func(err error) { g.answer(answers, false, err) }})
		g.installing = false
		waiting := g.deferred
		g.deferred = nil
		for _, m := range waiting {
			g.append(m)
		}
		g.skipTo(own)
	}})
	return nil
}

// ownSnapshot returns a snapshot of the volume's applied state if a checkpoint covers all of it, and
// nil otherwise. Called by the applier.
func (g *Group) ownSnapshot() *raftpb.Snapshot {
	if g.Volume == nil || g.checkpointed.Load() < g.applied.get() {
		return nil
	}
	snapshot, _ := g.store.Snapshot() // without one, the leader sends the entries again
	return snapshot
}

// skipTo tells Raft how far a resync has come, by stepping the member's own snapshot as if the leader
// had sent it. That is safe because the snapshot has only committed entries. The leader would
// otherwise send all entries since the start of the resync again. Raft must have no entries out for
// apply, because a configuration change among them would be applied twice. Raft loop owner only.
func (g *Group) skipTo(snapshot *raftpb.Snapshot) {
	st := g.raft.BasicStatus()
	if snapshot == nil || snapshot.GetMetadata().GetIndex() < st.GetCommit() || st.Lead == 0 || st.RaftState != raft.StateFollower {
		return
	}
	m := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(st.Lead), To: new(g.self),
		Term: new(st.GetTerm()), Snapshot: snapshot}
	if !g.mustDrop(m) {
		_ = g.raft.Step(m)
	}
}

// prepareResume continues the resync of a volume that was opened with missing data. Raft knows
// nothing of that resync, because the log was reset to the last checkpoint. So the member ignores
// appends and snapshots, and does not campaign, until the resync has ended. In a forced recovery there is no source,
// and the missing data is given up. Only Open may call it.
func (g *Group) prepareResume() error {
	_, incomplete := g.Volume.Missing()
	if unfinished, err := g.Volume.Unfinished(); err != nil || !unfinished && !incomplete {
		return err
	}
	if alone, err := g.isOnlyReplica(); err != nil {
		return err
	} else if alone {
		return g.Volume.AbandonResync(g.ctx)
	}
	if !incomplete {
		return nil // the log brings the rest
	}
	g.resuming = true
	g.queue.put(applyJob{do: func() error {
		if err := g.resyncVolume(0); err != nil {
			return fmt.Errorf("continue the resync of %s: %w", g.Name, err)
		}
		own := g.ownSnapshot()
		g.post(event{call: func() {
			g.resuming = false
			if st := g.raft.BasicStatus(); st.Applied == st.GetCommit() {
				g.skipTo(own)
			}
		}})
		return nil
	}})
	return nil
}

// isOnlyReplica reports whether this member is the only voter with data once its log is applied.
func (g *Group) isOnlyReplica() (bool, error) {
	last, err := g.store.LastIndex()
	if err != nil {
		return false, err
	}
	conf, err := g.lastConf(g.applied.get(), last)
	if err != nil {
		return false, err
	}
	voters := conf.Tracker.Voters.IDs()
	maps.DeleteFunc(voters, func(id uint64, _ struct{}) bool { return g.host.IsWitness(id) })
	_, votes := voters[g.self]
	return votes && len(voters) == 1, nil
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
		if err != nil {
			return nil // the entries are compacted or damaged, and the resync brings their data
		}
		upcoming := upcomingEntries{entries: es}
		for _, e := range es {
			if g.Volume != nil {
				upcoming.prefetch(g.Volume, e.GetIndex())
			}
			apply := g.applyEntry
			if e.GetType() != raftpb.EntryNormal {
				apply = g.applyConfWithoutRaft
			}
			if err := apply(e); err != nil {
				return err
			}
		}
	}
	return nil
}
