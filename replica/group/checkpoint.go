package group

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// A member's checkpoint holds what is applied, so that the log need not reach back further. When one is made is the node's to say: its
// groups share a disk and a log.

// Checkpoint makes one, unless the newest has everything: an idle volume leaves the disk alone.
func (g *Group) Checkpoint(ctx context.Context) {
	if g.checkpointed.Load() == g.applied.get() {
		return
	}
	index, err := g.sm.Checkpoint(ctx)
	if err == nil {
		g.checkpointed.Store(index)
	}
	if g.Volume == nil && disk.IsNoSpace(err) {
		return // the cluster's state is written whole, so the last one stands
	}
	g.failUnlessPutOff(err)
}

// Flush has the volume's files reach the disk before there are too many that do not.
func (g *Group) Flush(ctx context.Context) {
	if g.Volume != nil && g.Volume.WantsFlush() {
		g.failUnlessPutOff(g.Volume.Flush(ctx))
	}
}

// WriteBack begins to write back what was at rest for age, until nothing is left.
func (g *Group) WriteBack(age time.Duration) {
	for g.Volume.DirtyBytes() > 0 {
		if err := g.Volume.WriteBack(g.ctx, age); err != nil {
			g.failUnlessPutOff(err)
			return
		}
	}
}

// Compact drops the entries that the newest checkpoint covers; false: it covers nothing that the log has.
func (g *Group) Compact() bool {
	first, err := g.store.FirstIndex()
	if err != nil || g.checkpointed.Load() < first {
		return false
	}
	// Raft reads what it has not handed out yet, although it may be applied already (applyOwnLog).
	if st, ok := g.raftStatus(); ok {
		g.store.Compact(min(g.checkpointed.Load(), st.Applied))
	}
	return true
}

// ReplayedMuch reports whether a start has just applied a quarter of the log's limit or more: without a checkpoint at once,
// an agent that crashes again and again would apply all of it each time, and more.
func (g *Group) ReplayedMuch() bool {
	return g.replayTo > 0 && g.checkpointed.Load() == 0 && g.applied.get() >= g.replayTo
}

// failUnlessPutOff takes the replica out of service when what was to make it durable has failed, and was not put off.
func (g *Group) failUnlessPutOff(err error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, volume.ErrBusy) && !errors.Is(err, volume.ErrNoRoom) {
		g.Fail(err)
	}
}

// IsResyncSource reports whether this member leads and a replica is being brought up to date, which will
// need the log from its snapshot on. A resync that outlasts even that is followed by another, smaller one.
func (g *Group) IsResyncSource() (yes bool) {
	if g.view.Load().Leader != g.self {
		return false
	}
	st, _ := g.raftStatus()
	for _, pr := range st.Progress {
		yes = yes || pr.State == tracker.StateSnapshot
	}
	return yes
}
