package group

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
	"trinas/replica/wal"
)

// This file is what it takes that the log holds receipts in place of some entries (indirectwrite.go). They are applied as they are, and never sent.

// Reclaim is volume.Reclaim of one that was just opened, with its log.
func Reclaim(v *volume.Volume, log *wal.Group) error {
	applied, _ := v.Applied()
	receipts, err := log.Briefs(applied)
	last, err2 := log.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	return v.RecoverIntents(appendEntries(nil, receipts), last)
}

// redeem makes entries whole that Raft wants to send. raft.ErrCompacted has it begin a resync instead: where the bytes are gone, and
// where more is missing than the log would hold, since only a resync keeps to a rate. Baton holder only.
func (g *Group) redeem(entries []*raftpb.Entry) error {
	for _, e := range entries {
		own := entryOf(e)
		if g.Volume == nil || !volume.IsReceipt(own.Data) {
			continue
		}
		committed := own.Index <= max(g.early.committed, g.applied.get()) // so a resync will bring it
		if committed && g.store.BytesAfter(own.Index, g.opt.LogBytes) == g.opt.LogBytes {
			return raft.ErrCompacted
		}
		data, err := g.Volume.ResolveEntry(own)
		if committed && errors.Is(err, volume.ErrSpent) {
			return raft.ErrCompacted
		}
		if err != nil {
			return err
		}
		e.Data = data // it was read for this call
	}
	return nil
}

// saveCommit returns once the log knows for good that the entries up to index are committed (volume.Spends). Called by the applier.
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
