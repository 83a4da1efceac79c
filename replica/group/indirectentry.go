package group

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
	"trinas/replica/wal"
)

// This file handles the indirect entries that the log holds in place of some writes
// (indirectwrite.go). An indirect entry is applied as it is, but is never sent to another member.

// Reclaim calls Volume.RecoverIntents on a volume that was just opened, with the unapplied indirect
// entries from its log.
func Reclaim(v *volume.Volume, log *wal.Group) error {
	applied, _ := v.Applied()
	indirectEntries, err := log.IndirectEntries(applied)
	last, err2 := log.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	return v.RecoverIntents(appendEntries(nil, indirectEntries), last)
}

// resolveIndirectEntries restores the data of the indirect entries among those that Raft wants to send. It returns
// raft.ErrCompacted, which makes Raft start a resync instead, in two cases. One is that the data is
// no longer in its object. The other is that the follower lacks more than the log would hold,
// because only a resync is rate-limited. Only the owner of the Raft loop may call it.
func (g *Group) resolveIndirectEntries(entries []*raftpb.Entry) error {
	for _, e := range entries {
		own := entryOf(e)
		if g.Volume == nil || !volume.IsIndirectEntry(own.Data) {
			continue
		}
		committed := g.isCommitted(own.Index)
		if committed && g.isBeyondLogLimit(own.Index) {
			return raft.ErrCompacted
		}
		data, err := g.resolveEntry(own)
		if committed && errors.Is(err, volume.ErrSpent) {
			return raft.ErrCompacted
		}
		if err != nil {
			return err
		}
		e.Data = data // safe to modify: e was read from the log for this call
	}
	return nil
}

// isBeyondLogLimit reports whether the entries after index would fill the log, if their indirect
// writes were logged with their data. Counting them may take milliseconds, so it is the last resort.
func (g *Group) isBeyondLogLimit(index uint64) bool {
	limit := g.opt.LogBytes
	return g.store.Bytes() >= limit && g.store.BytesAfter(index, limit) == limit
}

// saveCommit returns once the log has durably recorded that the entries up to index are committed
// (see Volume.RequiredCommit). Called by the applier.
func (g *Group) saveCommit(index uint64) error {
	if index == 0 {
		return nil
	}
	saved := make(chan error, 1)
	g.store.SaveCommit(index, func(err error) { saved <- err })
	select {
	case err := <-saved:
		return err
	case <-g.ctx.Done():
		return ErrClosed
	}
}
