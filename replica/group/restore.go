package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"trinas/replica/volume"
)

// This file replaces a replica's state without following the log (volume.RestoreTable). The replica
// fetches a table and all extents that have changed, and only then switches to that table. It is
// used to repair a damaged table, and for a resync from a leader up to release 0.2.0, which cannot
// send entries. That resync starts again if the leader's log is compacted in the meantime.

// restoreWhole makes one attempt to replace the volume's state with the leader's, at index least or
// later. Called by the applier.
func (g *Group) restoreWhole(least uint64) error {
	table, err := g.fetchTable(least)
	if err == nil {
		err = g.freeBy(table)
	}
	if err == nil {
		err = g.saveCommit(g.Volume.LastIndirectEntry())
	}
	if err != nil {
		return err
	}
	g.readers.exclude()
	defer g.readers.admit()
	defer g.settleSoon() // also after a failure: replaying the log may supply the rest
	g.resync.adopted()
	reported := uint64(0)
	if err := g.Volume.RestoreTable(g.ctx, table, g.fetchObject, func(done, total uint64) {
		g.count.resyncBytes.Add(done - reported)
		g.resync.advance(done-reported, done-reported, total-done)
		reported = done
	}); err != nil {
		return err
	}
	index, _ := g.sm.Applied()
	g.applied.set(index)
	return nil
}

// fetchObject implements volume.Fetch. It waits for free disk space and obeys the resync rate limit
// in Options.
func (g *Group) fetchObject(ctx context.Context, id volume.FileID, off uint64, p []byte) error {
	if err := g.awaitSpace(ctx, g.Volume.ResyncUsedBytes()); err != nil {
		return err
	}
	b, err := g.callLeader(ctx, binary.LittleEndian.AppendUint32(g.newCall(callObject, uint64(id), off), uint32(len(p))))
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
		// The keepalive reads zero bytes of file 0. Any error will recur in the next fetch.
		_, _ = g.callLeader(ctx, binary.LittleEndian.AppendUint32(g.newCall(callObject, 0, 0), 0))
	}
	return nil
}

// RenewTable replaces this replica's table with the leader's and returns when that is done.
func (g *Group) RenewTable(ctx context.Context) error {
	// Pause indirect writes: the log keeps accepting entries, and their data would be discarded.
	last, resume := g.Volume.PauseIndirectWrites()
	if g.applied.wait(ctx, last) != nil {
		resume()
		return ctx.Err()
	}
	done := make(chan error, 1)
	g.queue.put(applyJob{do: func() error {
		defer resume()
		g.resync.begin()
		err := g.restoreWhole(g.applied.get())
		g.resync.leave()
		done <- err
		if errors.Is(err, errSource) || errors.Is(err, errNeedTable) || g.ctx.Err() != nil {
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
