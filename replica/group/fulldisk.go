package group

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file holds the applier's recovery from a full disk. The applier waits for free space. It
// also frees data that the leader has deleted, before it reaches the deletion in its own log
// (volume/freeahead.go).

// freeAheadState is a member's state for freeing data ahead of its log.
type freeAheadState struct {
	queued atomic.Bool // a freeAhead job is in the apply queue

	// Only the applier may access these fields.
	next time.Duration // when the leader may be asked again, by the group's clock
	// used is the volume's usage when the leader's table was last fetched; 0 if unknown.
	used    uint64
	applied uint64 // this member's applied index at that time
}

const (
	// fullPause is the interval at which an applier that waits for free space checks again.
	fullPause = time.Second
	// leastFreeBytes is the smallest gain that justifies fetching the leader's table.
	leastFreeBytes = 1 << 20
	// freeAheadShare sets the pause after a comparison of tables, as a multiple of the comparison's
	// duration. A table may be gigabytes in size.
	freeAheadShare = 20
)

// awaitOverflow returns when the volume's overflow has space for another entry. Called by the
// applier.
func (g *Group) awaitOverflow() error {
	for g.Volume.OverflowFull() {
		if err := errors.Join(g.Volume.Drain(true), g.freeAhead()); err != nil || !g.Volume.OverflowFull() {
			return err
		}
		select {
		case <-time.After(fullPause):
		case <-g.ctx.Done():
			return ErrClosed
		}
	}
	return nil
}

// awaitSpace blocks a resync while this node is too short of space to accept entries that need any.
// usedBytes is the usage by the table that the resync works towards. awaitSpace returns errNeedTable
// if the leader has deleted enough since that table. Called by the applier.
func (g *Group) awaitSpace(ctx context.Context, usedBytes uint64) error {
	for g.space.isShort(g.space.own()) {
		g.resync.setWaiting(waitsForSpace)
		if used, ok := g.primaryUsed(); ok && used+g.space.missingBytes() <= usedBytes {
			return errNeedTable
		}
		select {
		case <-time.After(fullPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// primaryUsed asks the leader how many bytes the volume uses.
func (g *Group) primaryUsed() (bytes uint64, ok bool) {
	op := volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1}
	enc, err := op.Encode(nil)
	leader := g.view.Load().Leader
	if err != nil || leader == 0 || leader == g.self {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(g.ctx, fullPause)
	defer cancel()
	var res volume.Result
	_, err = Forward(ctx, g.net, leader, volume.ID(g.ID), enc, &op, &res)
	return res.Space.TotalBytes - res.Space.FreeBytes, err == nil && res.Err == volume.OK
}

// freeAheadSoon schedules a call of freeAhead on the applier.
func (g *Group) freeAheadSoon() {
	if g.freeAheadState.queued.CompareAndSwap(false, true) {
		g.queue.put(applyJob{do: func() error {
			defer g.freeAheadState.queued.Store(false)
			return g.freeAhead()
		}})
	}
}

// freeAhead frees the data that the leader has deleted, if that gains enough space for this member
// to continue. An error means that the replica is broken. Called by the applier.
func (g *Group) freeAhead() error {
	f, began := &g.freeAheadState, g.opt.Clock()
	if began < f.next {
		return nil
	}
	defer func() { f.next = g.opt.Clock() + max(fullPause, freeAheadShare*(g.opt.Clock()-began)) }()
	before := g.Volume.Stat().UsedBytes
	if f.used != 0 && f.applied == g.applied.get() {
		before = f.used // the local table is unchanged since the last run and overstates the usage
	}
	used, ok := g.primaryUsed()
	if !ok || used+g.space.missingBytes() > before {
		return nil
	}
	table, err := g.fetchTable(g.applied.get())
	if err != nil {
		return nil // the leader has changed
	}
	f.used, f.applied = used, g.applied.get()
	return g.freeBy(table)
}

// freeBy calls Volume.FreeAheadOf with the leader's table if this node is short of space.
func (g *Group) freeBy(table *volume.ReceivedTable) error {
	if !g.space.isShort(g.space.own()) {
		return nil
	}
	g.readers.exclude()
	defer g.readers.admit()
	_, resume := g.Volume.PauseIndirectWrites()
	defer resume()
	if err := g.saveCommit(g.Volume.LastIndirectEntry()); err != nil {
		return err
	}
	g.host.ReleaseBallast() // for the file that marks the replica as unfinished
	begun, err := g.Volume.FreeAheadOf(g.ctx, table, g.space.missingBytes())
	if begun {
		g.settleSoon()
	}
	if disk.IsNoSpace(err) {
		g.freeAheadState.used = 0 // the next attempt may find space for that file
		return nil
	}
	return err
}
