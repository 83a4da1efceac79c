package volume

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"trinas/replica/disk"
)

// A replica that fell behind the log is brought up to date by two others' means: the table as it
// is at some index (Image), and, of the objects, only the extents that changed after what this
// replica has applied (Restore). Objects are read as they are at that moment, newer than the
// table: whoever restores then applies the log from the table's index on, at least to the entry
// that was the newest when the last object was read, and answers no query before. Replaying over a
// newer object ends in the same state (DESIGN.md), exactly as after a crash.

// EncodeTable gives the volume's table, as a checkpoint holds it, and the index that it is at.
func (v *Volume) EncodeTable() (image []byte, index uint64, err error) {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil {
		return nil, 0, err
	}
	return v.appendImage(nil), v.applied, nil
}

// Position gives the last entry applied and the configuration as of it, in one look.
func (v *Volume) Position() (index, term uint64, conf []byte) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.applied, v.term, v.conf
}

// ReadObject fills p with a file's bytes from off on as they are on this replica's disk, whatever
// the table says. What is not there, a whole object included, is zeros. A *BadBlock: bytes that must not be copied.
func (v *Volume) ReadObject(id FileID, off uint64, p []byte) error {
	if err := v.broken(); err != nil {
		return err
	}
	if off > math.MaxInt64-uint64(len(p)) {
		return fmt.Errorf("read object %d: offset %d is past every end", id, off)
	}
	_, _, err := v.objects.readAt(id, p, int64(off), v.Consistent())
	if isBad(err) {
		v.applyMu.Lock()
		_, _, err = v.objects.readAt(id, p, int64(off), v.Consistent())
		v.applyMu.Unlock()
	}
	if err != nil && !isBad(err) {
		return v.fail(fmt.Errorf("read object %d: %w", id, err))
	}
	return err
}

// Fetch fills p with another replica's ReadObject. Its error stops Restore and is given back as
// it is; the replica is not broken by it.
type Fetch func(ctx context.Context, id FileID, off uint64, p []byte) error

// Restore makes image, taken of another replica at an index above Applied, this volume's state. It
// fetches the allocated blocks of extents that changed after Applied; holes stay holes. progress
// is told bytes fetched and bytes in all. It returns once all of it is durable. No entry may be
// applied or stored meanwhile, and the log must keep no receipt behind the image. When fetch fails or ctx ends it may be called again, with another image: the
// volume is as before but for newer bytes in objects, which the next call fetches again. In either case the replica is not consistent
// afterwards, and Unfinished, until BeginSettle and FinishResync.
func (v *Volume) Restore(ctx context.Context, image []byte, fetch Fetch, progress func(done, total uint64)) error {
	next, err := v.decodeNewer(image)
	if err != nil {
		return err
	}
	select {
	case v.gate <- struct{}{}:
		defer v.end()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := v.broken(); err != nil {
		return err
	}
	defer v.endResync()
	if err := v.beginResync(); err != nil {
		return v.fail(fmt.Errorf("resync: %w", err))
	}
	v.resyncBlocks.Store(next.table.blocks)
	r := &restoring{v: v, next: next, fetch: fetch, progress: progress, since: v.applied}
	if err := r.extents(ctx); err != nil {
		return err
	}
	if err := r.flush(ctx); err != nil {
		return err
	}
	err = untilItFits(ctx, func() error { return v.replaceCheckpoint(ctx, next.table.imageVersion(), image, next.applied) })
	if err == nil {
		err = errors.Join(v.adopt(next), r.sweep())
	}
	if err != nil {
		return v.stopped(ctx, "resync", err)
	}
	return nil
}

// ResyncUsedBytes is Stats.UsedBytes of the table that the last Restore was given.
func (v *Volume) ResyncUsedBytes() uint64 { return v.resyncBlocks.Load() * disk.BlockBytes }

// decodeNewer decodes the image of another replica, which must have applied no less than this one.
func (v *Volume) decodeNewer(image []byte) (*Volume, error) {
	next := &Volume{}
	if at, err := decodeImage(next, image); err != nil {
		return nil, fmt.Errorf("image of volume %q from another node: at byte %d: %w", v.info.Name, at, err)
	}
	if next.info.ID != v.info.ID || next.applied < v.applied {
		return nil, fmt.Errorf("image of volume %d at index %d: this is volume %d at index %d",
			next.info.ID, next.applied, v.info.ID, v.applied)
	}
	return next, nil
}

// roomPause is how long a resync waits before it tries a full disk again.
const roomPause = time.Second

// untilItFits repeats do while it gives ErrNoRoom, so that a resync keeps what it has fetched.
func untilItFits(ctx context.Context, do func() error) error {
	for {
		if err := do(); !errors.Is(err, ErrNoRoom) {
			return err
		}
		select {
		case <-time.After(roomPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// adopt takes next's state over.
func (v *Volume) adopt(next *Volume) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	v.mu.Lock()
	v.table, v.replyCache, v.conf = next.table, next.replyCache, next.conf
	v.applied, v.term = next.applied, next.term
	v.upkeepAt = upkeepAt{}
	v.mu.Unlock()
	v.indirectWrites.pass(v.applied)
	return v.withdrawAll()
}

// restoring is one Restore under way.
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
	_ = r.each(func(_ ObjectID, e *extent, fetch bool) error {
		if fetch {
			r.total += uint64(e.blocks) * disk.BlockBytes
		}
		return nil
	})
	r.buf = disk.AlignedBytes(ExtentBytes)
	r.progress(0, r.total)
	return r.each(func(id ObjectID, e *extent, fetch bool) error { return r.extent(ctx, id, e, fetch) })
}

// each calls do for every extent that changed after since; and for those that have only lost blocks, from which there is nothing to
// fetch.
func (r *restoring) each(do func(id ObjectID, e *extent, fetch bool) error) error {
	for row := range r.next.table.rows(0) {
		x := row.ext()
		if x == nil {
			continue
		}
		freed := row.l != nil && row.l.moved > r.since
		for _, l := range x.leaves {
			for i := range l.ext {
				if e := &l.ext[i]; e.changed > r.since || freed && e.blocks < extentBlocks {
					if err := do(row.id, e, e.changed > r.since); err != nil {
						return err
					}
				}
			}
		}
	}
	return nil
}

// extent fetches the runs of allocated blocks and makes holes of the others.
func (r *restoring) extent(ctx context.Context, id ObjectID, e *extent, fetch bool) error {
	start := uint64(e.num) * ExtentBytes
	if err := e.runs(func(from, n uint64, allocated bool) error {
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
	return r.flush(ctx)
}

// flush makes durable what has been written so far.
func (r *restoring) flush(ctx context.Context) error {
	objects := r.v.objects
	if err := untilItFits(ctx, func() error { return objects.flush(ctx, objects.capture()) }); err != nil {
		return r.v.stopped(ctx, "resync", err)
	}
	return nil
}

func (r *restoring) run(ctx context.Context, id ObjectID, off, n uint64) error {
	p := r.buf[:n]
	if err := r.fetch(ctx, id, off, p); err != nil {
		return err
	}
	if err := r.change(id, off, n, true, func(f *summedFile) error {
		if n >= directBytes {
			return f.WriteDirect(p, int64(off)) // nobody reads this replica now
		}
		_, err := f.WriteAt(p, int64(off))
		return err
	}); err != nil {
		return err
	}
	r.done += n
	r.progress(r.done, r.total)
	return nil
}

func (r *restoring) hole(id ObjectID, off, n uint64) error {
	return r.change(id, off, n, false, func(f *summedFile) error { return f.PunchHole(int64(off), int64(n)) })
}

func (r *restoring) change(id FileID, off, n uint64, create bool, do func(*summedFile) error) error {
	if err := r.v.objects.change(id, off, n, create, do); err != nil {
		return r.v.fail(fmt.Errorf("resync object %d: %w", id, err))
	}
	return nil
}

// sweep removes objects that are gone.
func (r *restoring) sweep() error {
	ids, err := r.v.objects.list()
	if err != nil {
		return err
	}
	for _, id := range ids {
		if r.next.table.object(id) != nil {
			continue
		}
		if err := r.v.objects.remove(id); err != nil {
			return err
		}
	}
	return nil // one that comes back after a crash belongs to no file
}
