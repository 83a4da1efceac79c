package group

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// This file is how the applier gets out of a full disk: it waits for space, and frees ahead of its log what the primary has deleted
// (volume/freeahead.go).

// freeing is what a member remembers of that.
type freeing struct {
	queued atomic.Bool // the applier has a job for it

	// The applier's own.
	next    time.Duration // when the primary may be asked again, by the group's clock
	used    uint64        // bytes that the volume used when the primary's table was last fetched; 0: not known
	applied uint64        // this member's index then
}

const (
	fullPause      = time.Second // between two looks of an applier that waits for space
	leastFreeBytes = 1 << 20     // less is not worth a table
	freeAheadShare = 20          // the pause after a comparison of tables, in multiples of its duration: a table may have gigabytes
)

// awaitOverflow returns when the volume's overflow has space for another entry. Called by the applier.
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

// awaitRoom has a resync wait while this node takes nothing that needs room. errSource: the primary has deleted enough meanwhile, so the
// resync is to begin again with a newer table. Called by the applier.
func (g *Group) awaitRoom(ctx context.Context) error {
	for g.isShort(g.ownRoom()) {
		if used, ok := g.primaryUsed(); ok && used+g.missingBytes() <= g.Volume.ResyncUsedBytes() {
			return fmt.Errorf("%w: its table is outdated", errSource)
		}
		select {
		case <-time.After(fullPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// missingBytes is about how much has to be freed until this node takes entries again.
func (g *Group) missingBytes() uint64 {
	return max(beyond(g.opt.ReserveBytes/2, g.host.Room().Bytes())+uint64(g.Volume.Overflow()), leastFreeBytes)
}

// primaryUsed asks the primary how many bytes the volume uses.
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

// freeAheadSoon has the applier call freeAhead.
func (g *Group) freeAheadSoon() {
	if g.freeing.queued.CompareAndSwap(false, true) {
		g.queue.put(applyJob{do: func() error {
			defer g.freeing.queued.Store(false)
			return g.freeAhead()
		}})
	}
}

// freeAhead frees what the primary has deleted, if that is enough for this member to continue. An error means that the replica is broken.
// Called by the applier.
func (g *Group) freeAhead() error {
	f, began := &g.freeing, g.opt.Clock()
	if began < f.next {
		return nil
	}
	defer func() { f.next = g.opt.Clock() + max(fullPause, freeAheadShare*(g.opt.Clock()-began)) }()
	before := g.Volume.Stat().UsedBytes
	if f.used != 0 && f.applied == g.applied.get() {
		before = f.used // the table has not changed since the last time, and says too much
	}
	used, ok := g.primaryUsed()
	if !ok || used+g.missingBytes() > before {
		return nil
	}
	table, err := g.fetchTable(g.applied.get())
	if err != nil {
		return nil // the primary has changed
	}
	f.used, f.applied = used, g.applied.get()
	g.readers.exclude()
	defer g.readers.admit()
	return g.freeBy(table)
}

// freeBy is volume.FreeAhead, if this node is short of space. Readers are excluded.
func (g *Group) freeBy(table []byte) error {
	if !g.isShort(g.ownRoom()) {
		return nil
	}
	_, resume := g.Volume.PauseDeposits()
	defer resume()
	if err := g.saveCommit(g.Volume.LastReceipt()); err != nil {
		return err
	}
	g.host.ReleaseBallast() // for the file that marks the replica as unfinished
	begun, err := g.Volume.FreeAhead(g.ctx, table, g.missingBytes())
	if begun {
		g.settleSoon()
	}
	if disk.IsNoSpace(err) {
		g.freeing.used = 0 // the next time may find space for that file
		return nil
	}
	return err
}
