package group

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// A checkpoint stores a member's applied state, so that the log need not keep the entries that it
// covers. The node decides when to take one, because its groups share a disk and a log.

// Checkpoint takes a checkpoint, unless the newest one already covers all applied entries. An idle
// volume therefore causes no disk writes.
func (g *Group) Checkpoint(ctx context.Context) {
	if g.checkpointed.Load() == g.applied.get() {
		return
	}
	err := g.takeCheckpoint(ctx)
	if g.Volume == nil && disk.IsNoSpace(err) {
		return // the cluster's state is written whole, so the previous checkpoint is intact
	}
	g.failUnlessPostponed(err)
}

// CheckpointApplied is Checkpoint, and reports whether a checkpoint now covers the entries that were
// applied before the call.
func (g *Group) CheckpointApplied(ctx context.Context) bool {
	applied := g.applied.get()
	g.Checkpoint(ctx)
	return g.checkpointed.Load() >= applied
}

func (g *Group) takeCheckpoint(ctx context.Context) error {
	index, err := g.sm.Checkpoint(ctx)
	for old := g.checkpointed.Load(); err == nil && old < index && !g.checkpointed.CompareAndSwap(old, index); {
		old = g.checkpointed.Load()
	}
	return err
}

// Flush syncs the volume's files to disk before too many of them are dirty.
func (g *Group) Flush(ctx context.Context) {
	if g.Volume != nil && g.Volume.WantsFlush() {
		g.failUnlessPostponed(g.Volume.Flush(ctx))
	}
}

// WriteBack writes back the volume's dirty data in passes, until none is left. Each pass is spread
// evenly over the duration age.
func (g *Group) WriteBack(age time.Duration) {
	for g.Volume.DirtyBytes() > 0 {
		if err := g.Volume.WriteBack(g.ctx, age); err != nil {
			g.failUnlessPostponed(err)
			return
		}
	}
}

// Compact drops the log entries that the newest checkpoint covers. It returns false if the
// checkpoint covers no entry that is still in the log.
func (g *Group) Compact() bool {
	first, err := g.store.FirstIndex()
	if err != nil || g.checkpointed.Load() < first {
		return false
	}
	g.CompactTo(g.checkpointed.Load())
	return true
}

// CompactTo drops the log entries up to index, as far as the newest checkpoint covers them. It
// returns false if a newer checkpoint would allow it to drop more.
func (g *Group) CompactTo(index uint64) bool {
	checkpointed := g.checkpointed.Load()
	done := make(chan struct{})
	g.post(event{closing: done, call: func() {
		defer close(done)
		// Keep the entries that Raft has not handed out yet. It will read them even if they are
		// already applied (applyOwnLog). With a pending snapshot, it no longer uses the log at all.
		limit := min(index, checkpointed)
		if !g.installing {
			limit = min(limit, g.raft.BasicStatus().Applied)
		}
		g.store.Compact(limit)
	}})
	<-done
	return checkpointed >= min(index, g.applied.get())
}

// LastOutside returns the index of the last entry that is older than the newest keepBytes of the
// node's log, or 0 if the log has no such entry.
func (g *Group) LastOutside(keepBytes int64) uint64 {
	index := g.store.LastOutside(keepBytes)
	if first, err := g.store.FirstIndex(); err != nil || index < first {
		return 0
	}
	return index
}

// MayBeNeeded reports whether another member may still lack the entry at index. Only the leader
// knows. A follower assumes so while a member is disconnected, because it may become the leader.
func (g *Group) MayBeNeeded(index uint64) bool {
	st, _ := g.raftStatus()
	for _, members := range []map[uint64]struct{}{st.Config.Voters.IDs(), st.Config.Learners} {
		for id := range members {
			pr, known := st.Progress[id]
			if id != g.self && !g.host.IsWitness(id) && (known && pr.Match < index || !g.net.Connected(id)) {
				return true
			}
		}
	}
	return false
}

// ReplayedMuch reports whether the member has replayed at least a quarter of the log's size limit
// since Open, and has taken no checkpoint yet. The node should then take one immediately. Otherwise
// an agent that crashes repeatedly would replay all those entries, and more, at every start.
func (g *Group) ReplayedMuch() bool {
	return g.replayTo > 0 && g.checkpointed.Load() == 0 && g.applied.get() >= g.replayTo
}

// failUnlessPostponed takes the replica out of service if an operation that makes it durable has
// failed. It ignores errors that only postpone the operation: cancellation, a busy volume and lack
// of space.
func (g *Group) failUnlessPostponed(err error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, volume.ErrBusy) && !errors.Is(err, volume.ErrNoSpace) {
		g.Fail(err)
	}
}

// IsResyncSource reports whether this member is the leader and a replica is resyncing from it. That
// replica needs the log from the index of the table that it receives.
func (g *Group) IsResyncSource() (yes bool) {
	if g.view.Load().Leader != g.self {
		return false
	}
	st, _ := g.raftStatus()
	for id, pr := range st.Progress {
		yes = yes || pr.State == tracker.StateSnapshot || pr.State == tracker.StateProbe && g.source.askedWithin(id, g.opt.Clock(), tableKeep)
	}
	return yes
}
