package volume

import (
	"context"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// Fetch fills p with another replica's ReadObject. Its error stops RestoreTable and is returned as
// it is; the replica is not broken by it.
type Fetch func(ctx context.Context, id FileID, off uint64, p []byte) error

// RestoreTable makes a received table this volume's state, after it has fetched the allocated blocks
// of the extents that changed after Applied or are missing. Unlike Adopt, it keeps the old table
// until it has everything, so the replica never becomes incomplete. progress is told the bytes
// fetched and the bytes in all. It returns once all of it is durable.
//
// No entry may be applied or stored meanwhile, and the log must keep no indirect entry after the
// table's index. When fetch fails or ctx ends it may be called again, with another table: the volume
// is as before, except for newer bytes in objects, which the next call fetches again. In either case
// the replica is not consistent afterwards, and Unfinished, until BeginSettle and FinishResync.
func (v *Volume) RestoreTable(ctx context.Context, t *ReceivedTable, fetch Fetch, progress func(done, total uint64)) error {
	if err := v.awaitGate(ctx); err != nil {
		return err
	}
	defer v.end()
	defer v.endResync()
	if err := v.beginResync(); err != nil {
		return v.fail(fmt.Errorf("resync: %w", err))
	}
	v.resyncBlocks.Store(t.state.table.blocks)
	r := &restoring{v: v, next: t.state, fetch: fetch, progress: progress, since: v.applied}
	if err := r.extents(ctx); err != nil {
		return err
	}
	return v.replaceTable(ctx, t.state)
}

// ResyncUsedBytes is Stats.UsedBytes of the table that the last RestoreTable was given.
func (v *Volume) ResyncUsedBytes() uint64 { return v.resyncBlocks.Load() * disk.BlockBytes }

// restoring is one call of RestoreTable.
type restoring struct {
	v, next     *Volume
	fetch       Fetch
	progress    func(done, total uint64)
	since       uint64
	done, total uint64
	buf         []byte
}

// extents brings every extent that changed into its object.
func (r *restoring) extents(ctx context.Context) error {
	_ = r.each(func(_ ObjectID, e *extent.Extent, fetch bool) error {
		if fetch {
			r.total += uint64(e.Blocks) * disk.BlockBytes
		}
		return nil
	})
	r.buf = disk.AlignedBytes(ExtentBytes)
	r.progress(0, r.total)
	return r.each(func(id ObjectID, e *extent.Extent, fetch bool) error { return r.extent(ctx, id, e, fetch) })
}

// each calls do for every extent that changed after since; and for those that have only lost blocks, from which there is nothing to
// fetch.
func (r *restoring) each(do func(id ObjectID, e *extent.Extent, fetch bool) error) error {
	for row := range r.next.table.rows(0) {
		x := row.ext()
		if x == nil {
			continue
		}
		freed := row.l != nil && row.l.moved > r.since
		for e := range x.From(0) {
			changed := e.Changed > r.since || r.v.missing.has(row.id, e.Num)
			if changed || freed && e.Blocks < extent.Blocks {
				if err := do(row.id, &e, changed); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// extent fetches the runs of allocated blocks and makes holes of the others.
func (r *restoring) extent(ctx context.Context, id ObjectID, e *extent.Extent, fetch bool) error {
	start := uint64(e.Num) * ExtentBytes
	if err := e.Bits.Runs(func(from, n uint64, allocated bool) error {
		switch {
		case !allocated:
			return r.hole(id, start+from, n)
		case fetch:
			return r.run(ctx, id, start+from, n)
		}
		return nil
	}); err != nil || !r.v.WantsFlush() {
		return err
	}
	return r.v.flushResynced(ctx)
}

func (r *restoring) run(ctx context.Context, id ObjectID, off, n uint64) error {
	p := r.buf[:n]
	if err := r.fetch(ctx, id, off, p); err != nil {
		return err
	}
	if err := r.change(id, off, n, true, func(f *object.File) error {
		if err := writeFetched(f, p, int64(off)); err != nil {
			return err
		}
		for i, sum := range assumedSums(p) { // the others have got checksums of this replica's kind
			if sum == 0 {
				f.SetSums(uint32(off/ExtentBytes), uint(off%ExtentBytes/disk.BlockBytes)+uint(i), []uint32{0})
			}
		}
		return nil
	}); err != nil {
		return err
	}
	r.done += n
	r.progress(r.done, r.total)
	return nil
}

func (r *restoring) hole(id ObjectID, off, n uint64) error {
	return r.change(id, off, n, false, func(f *object.File) error { return f.PunchHole(int64(off), int64(n)) })
}

func (r *restoring) change(id FileID, off, n uint64, create bool, do func(*object.File) error) error {
	if err := r.v.objects.Change(id, off, n, create, do); err != nil {
		return r.v.fail(fmt.Errorf("resync object %d: %w", id, err))
	}
	return nil
}
