package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// This file replaces a replica's table with that of another replica, when the log no longer reaches
// back far enough. A resync has these steps (replica/group/resync.go):
//
//	BeginResync     the replica stops counting as consistent         consistent.go
//	ReceiveTable    decodes the source's FrozenTable
//	Adopt           makes it the table, and notes the missing extents missing.go
//	ApplyFetched    applies the entries that follow the table
//	PlanFetch       in turns with that: fetches missing extents      blockrequest.go
//
// The source reads its objects as they are at that moment, so the data may be newer than this
// replica's table. It is never older, because no entry is applied between a request and the storing
// of its answer. Applying entries over newer data ends in the same state, exactly as after a crash.

// ReceivedTable is another replica's table, decoded.
type ReceivedTable struct{ state *Volume }

// ReceiveTable decodes the table of a replica that has applied no less than this one, from a stream
// of size bytes (FrozenTable.AppendRange). The parts that equal this replica's table take no
// additional memory. An error of the stream is returned as it is.
func (v *Volume) ReceiveTable(stream io.Reader, size int64) (*ReceivedTable, error) {
	own, err := v.FreezeTable()
	if err != nil {
		return nil, err
	}
	next, d := &Volume{}, &tableDecoder{similar: own.mapsByKey()}
	d.readFrom(stream, size)
	switch err := d.decodeImage(next); {
	case d.readErr != nil:
		return nil, d.readErr
	case err != nil:
		return nil, fmt.Errorf("table of volume %q from another node: at byte %d: %w", v.info.Name, d.passed+int64(d.Offset), err)
	case next.info.ID != v.info.ID || next.applied < own.index:
		return nil, fmt.Errorf("table of volume %d at index %d: this is volume %d at index %d", next.info.ID, next.applied, v.info.ID, own.index)
	}
	return &ReceivedTable{next}, nil
}

// Adopt makes a received table this volume's state at once, and returns when that is durable. The
// extents that changed after Applied are missing from then on, until they have been fetched. The
// caller has called BeginResync, and the log must know LastIndirectEntry to be committed. No entry may be
// applied or stored meanwhile. An error other than ctx's is final.
func (v *Volume) Adopt(ctx context.Context, t *ReceivedTable) error {
	if err := v.awaitGate(ctx); err != nil {
		return err
	}
	defer v.end()
	next := t.state
	freed, err := v.findFreed(&next.table)
	if err != nil {
		return v.fail(fmt.Errorf("resync: %w", err))
	}
	// Until the new table is durable, a crash replays the local merges of the old one.
	freed.objects = slices.DeleteFunc(freed.objects, func(id ObjectID) bool { return v.sources.objects[id] != nil })
	if err := v.free(freed); err != nil {
		return err
	}
	for row := range next.table.rows(0) {
		if x := row.ext(); x != nil {
			for e := range x.From(0) {
				if e.Changed > v.applied || v.missing.has(row.id, e.Num) {
					next.missing.add(row.id, e.Num, e.Bytes())
				}
			}
		}
	}
	return v.replaceTable(ctx, next)
}

// replaceTable takes a checkpoint of next's state, and then takes that state over. The caller holds
// the gate.
func (v *Volume) replaceTable(ctx context.Context, next *Volume) error {
	if err := v.flushResynced(ctx); err != nil {
		return err
	}
	table := next.freeze(nil)
	if err := untilItFits(ctx, func() error { return v.replaceCheckpoint(ctx, table) }); err != nil {
		return v.stopped(ctx, "resync", err)
	}
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	v.mu.Lock()
	v.table, v.replyCache, v.conf, v.missing = next.table, next.replyCache, next.conf, next.missing
	v.applied, v.term = next.applied, next.term
	v.gc, v.sources = gcProgress{}, mergeSources{}
	v.mu.Unlock()
	v.indirectWrites.pass(v.applied)
	if err := errors.Join(v.withdrawAll(), v.removeUnknownObjects()); err != nil {
		return v.stopped(ctx, "resync", err)
	}
	return nil
}

// flushResynced makes the objects durable. The caller holds the gate.
func (v *Volume) flushResynced(ctx context.Context) error {
	if err := untilItFits(ctx, func() error { return v.objects.Flush(ctx, v.objects.Capture()) }); err != nil {
		return v.stopped(ctx, "resync", err)
	}
	return nil
}

// spacePause is how long a resync waits before it tries a full disk again.
const spacePause = time.Second

// untilItFits repeats do while it gives ErrNoSpace, so that a resync keeps what it has fetched.
func untilItFits(ctx context.Context, do func() error) error {
	for {
		if err := do(); !errors.Is(err, ErrNoSpace) {
			return err
		}
		select {
		case <-time.After(spacePause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// removeUnknownObjects removes the objects that the table does not have. One that reappears after a
// crash belongs to no file.
func (v *Volume) removeUnknownObjects() error {
	ids, err := v.objects.List()
	for _, id := range ids {
		if err == nil && v.table.object(id) == nil {
			err = v.objects.Remove(id)
		}
	}
	return err
}

// ApplyFetched is Apply for an entry that a resync has fetched, which is not in the local log. It
// may be one of the source's indirect entries. The extents of that write are then missing.
func (v *Volume) ApplyFetched(index, term uint64, data []byte) error {
	_, err := v.apply(index, term, data, func(e Entry, _ *Op) (*IndirectWrite, error) {
		if !IsIndirectEntry(e.Data) {
			return nil, nil
		}
		d, err := indirectWriteOf(e)
		if err == nil {
			d.withoutData = true
		}
		return d, err
	})
	if err != nil {
		return err
	}
	return v.RemoveDeferred()
}

// HasIndirectWrites reports whether the local log has left data in objects that is not applied. Only
// Adopt and RestoreTable dispose of that, so one of them must precede ApplyFetched.
func (v *Volume) HasIndirectWrites() bool {
	s := &v.indirectWrites
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.waiting)+len(s.cut) > 0
}

// Position atomically returns the last applied entry, and the configuration as of that entry.
func (v *Volume) Position() (index, term uint64, conf []byte) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.applied, v.term, v.conf
}
