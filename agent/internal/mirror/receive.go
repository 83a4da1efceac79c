package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

const (
	// The first stream of a disk is short. Further ones take turns with those of other guests.
	shortSeconds = 2
	longSeconds  = 15
	// noteBytes is how much data may have to be fetched again after a crash, besides the frames in flight.
	noteBytes = 2 << 20
	// writesInFlight is per frame, so that scattered blocks share the log's syncs.
	writesInFlight = 16
)

// receiver fills the file of one disk. Every write puts there what the point has at that offset, or
// marks a block as bad. So writes may be repeated, also by a former primary that has not stopped yet.
type receiver struct {
	content
	transfer *transfer
	plan     *plan
	n        int
	disk     manifestDisk

	offset   uint64 // the file equals the point before it
	noted    uint64 // the offset in the volume
	unnoted  int    // bytes of data since then
	compares bool
	bad      badRanges // the blocks that the file lacks, as far as they are known
}

// progress is the file POINT.N.offset. It names the file, which may have been created again.
type progress struct {
	File   volume.FileID `json:"file"`
	Offset uint64        `json:"offset"`
	Bad    badRanges     `json:"bad,omitempty"`
}

func (r *receiver) progressFile() string {
	return r.transfer.incoming(r.plan.diskName(r.n) + ".offset")
}

// openDisk finds or creates the file of a plan's disk.
func (t *transfer) openDisk(ctx context.Context, pl *plan, n int) (*receiver, error) {
	d, from := pl.Manifest.Disks[n], pl.Disks[n].From
	r := &receiver{transfer: t, plan: pl, n: n, disk: d, compares: d.Base == nil && from.File != 0}
	in, err := t.plannedVolume(ctx, pl.Disks[n])
	if err != nil {
		return nil, err
	}
	file, err := in.Find(ctx, t.incoming(pl.diskName(n)))
	if err == nil && file.File == 0 {
		file, err = t.createDisk(ctx, in, pl.diskName(n), from)
	}
	if err != nil {
		return nil, err
	}
	r.content = content{in, volume.SnapshotRef{File: file.File, Gen: file.Gen}, d.SizeBytes}
	var p progress
	if err := t.Read(ctx, r.progressFile(), &p); err != nil && !errors.Is(err, store.ErrNoRecord) {
		return nil, err
	}
	if p.File == file.File {
		r.offset, r.noted, r.bad = p.Offset, p.Offset, p.Bad
	} else if r.bad, err = t.inheritedBad(ctx, d); err != nil {
		return nil, err
	}
	mode := uint32(0o640)
	if strings.HasPrefix(path.Base(d.Path), "base-") {
		mode = 0o440 // a template
	}
	if file.SizeBytes != d.SizeBytes || file.Mode != mode {
		_, err = in.Do(ctx, volume.Op{Kind: volume.SetAttr, File: file.File, Gen: file.Gen, Set: volume.SetAttrs{Size: &d.SizeBytes, Mode: &mode}})
	}
	return r, err
}

func (t *transfer) createDisk(ctx context.Context, in store.Volume, name string, from volume.SnapshotRef) (volume.Attr, error) {
	dir, err := in.MakeDir(ctx, t.incoming())
	if err != nil {
		return dir, err
	}
	op := volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: name}
	if from.File != 0 {
		op = volume.Op{Kind: volume.Clone, File: from.File, Gen: from.Gen, Name: from.Name, File2: dir.File, Gen2: dir.Gen, Name2: name}
	}
	res, err := in.Do(ctx, op)
	if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ESTALE) {
		err = errPointGone // or rather its origin, with the same remedy
	}
	return res.Obj.After, err
}

// fetch returns once the file equals the point's disk.
func (r *receiver) fetch(ctx context.Context) (err error) {
	for short := !r.compares; err == nil && r.offset < r.sizeBytes; short = false {
		if short {
			err = r.fetchChanges(ctx, shortSeconds)
			continue
		}
		r.transfer.yield()
		var release func()
		if release, err = acquire(ctx, r.transfer.long); err != nil {
			break
		}
		if r.compares {
			err = r.fetchWindow(ctx)
		} else {
			err = r.fetchChanges(ctx, longSeconds)
		}
		release()
	}
	if err == nil {
		err = r.fetchRecovered(ctx)
	}
	// A small disk that is complete is quicker to fetch again than to note.
	if r.offset > r.noted && (err != nil || r.noted > 0) {
		err = cmp.Or(err, r.note(ctx))
	}
	return err
}

func (r *receiver) request() dataRequest {
	return dataRequest{Disk: diskRef{r.plan.Point, r.disk.Path}, Base: r.disk.Base, Offset: r.offset, BadBlocks: true}
}

func (r *receiver) fetchChanges(ctx context.Context, seconds int) error {
	req := r.request()
	req.Seconds = seconds
	next, err := r.receive(ctx, req, func(f frame) error { return r.advance(ctx, f.next, len(f.data)) })
	if err == nil && next == req.Offset {
		err = r.explainSilence(ctx)
	}
	return err
}

// explainSilence finds out why a stream has ended without the data. Checksums cover the same bytes,
// and their reply can carry an error.
func (r *receiver) explainSilence(ctx context.Context) error {
	req := sumsRequest{Disk: r.request().Disk, Offset: r.offset - r.offset%volume.ExtentBytes, BadBlocks: true}
	err := r.transfer.client.call(ctx, routeSums, req, &window{})
	return r.transfer.explainOlderSource(ctx, cmp.Or(err, errNoData))
}

var errNoData = errors.New("the source has sent no data: see trinas health there")

// fetchWindow compares a window's checksums, and fetches the extents that are not known to be equal.
func (r *receiver) fetchWindow(ctx context.Context) error {
	d, err := r.transfer.compare(ctx, r.request().Disk, r.content, r.offset)
	for _, offset := range d.zeros {
		if err == nil {
			err = r.apply(ctx, frame{ranges: []volume.ChangedRange{{Offset: offset, Length: min(volume.ExtentBytes, r.sizeBytes-offset), Zero: true}}})
		}
	}
	if err == nil {
		err = r.fetchExtents(ctx, slices.Sorted(slices.Values(slices.Concat(d.data, d.unknown))))
	}
	if err != nil {
		return err
	}
	return r.advance(ctx, d.next, windowBytes)
}

// fetchExtents fetches volume.ExtentBytes at each of some ascending offsets.
func (r *receiver) fetchExtents(ctx context.Context, offsets []uint64) error {
	if len(offsets) == 0 {
		return nil
	}
	req := r.request()
	req.Offset, req.Extents = offsets[0], offsets
	next, err := r.receive(ctx, req, func(frame) error { return nil })
	if err == nil && next != r.sizeBytes {
		err = r.explainSilence(ctx)
	}
	return err
}

// receive applies a stream's frames, and passes each to applied once all before it are applied too.
func (r *receiver) receive(ctx context.Context, req dataRequest, applied func(frame) error) (next uint64, err error) {
	t := r.transfer
	if err := t.checkSpace(ctx, r.Volume); err != nil {
		return 0, err
	}
	body, err := t.client.open(ctx, routeData, req)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	frames := pipeline[frame]{finish: func(f frame) error {
		r.bad = r.bad.after(f)
		return applied(f)
	}}
	for next = req.Offset; ; {
		f, err := t.service.codec.decode(body, next, r.sizeBytes)
		switch {
		case err == io.EOF:
			return next, frames.wait()
		case err != nil && !errors.Is(err, errBadFrame):
			t.client.avoid()
			err = fmt.Errorf("%w: %s", errUnavailable, clip(err.Error()))
		case err == nil:
			t.dataBytes.Add(uint64(f.plainBytes()))
			next, err = f.next, frames.start(func() (frame, error) { return f, r.apply(ctx, f) })
		}
		if err != nil {
			return next, cmp.Or(frames.wait(), err)
		}
	}
}

func (r *receiver) apply(ctx context.Context, f frame) error {
	r.transfer.writing.Add(int64(len(f.data)))
	defer r.transfer.writing.Add(-int64(len(f.data)))
	if err := r.transfer.checkSpace(ctx, r.Volume); err != nil {
		return err
	}
	if err := r.markBad(ctx, f.bad); err != nil {
		return err
	}
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(writesInFlight)
	rest, wasEmpty := f.data, r.plan.Disks[r.n].From.File == 0
	for _, each := range f.ranges {
		op := volume.Op{Kind: volume.Deallocate, File: r.ref.File, Gen: r.ref.Gen, Offset: each.Offset, Count: uint32(each.Length)}
		if !each.Zero {
			op.Kind, op.Count, op.Data, rest = volume.Write, 0, rest[:each.Length], rest[each.Length:]
		} else if wasEmpty {
			continue
		}
		writes.Go(func() error {
			_, err := r.Do(ctx, op)
			return err
		})
	}
	return writes.Wait()
}

// advance is called once the file equals the point before the offset next.
func (r *receiver) advance(ctx context.Context, next uint64, dataBytes int) error {
	r.offset = next
	var done, total uint64
	for n, d := range r.plan.Manifest.Disks {
		if total += d.SizeBytes; n < r.n {
			done += d.SizeBytes
		}
	}
	t := r.transfer
	t.mu.Lock()
	t.guests[t.guest].percent = int(float64(done+next) / float64(total) * 100)
	t.mu.Unlock()
	if r.unnoted += dataBytes; r.unnoted < noteBytes {
		return nil
	}
	return r.note(ctx)
}

func (r *receiver) note(ctx context.Context) error {
	r.noted, r.unnoted = r.offset, 0
	return r.transfer.Write(ctx, r.progressFile(), progress{File: r.ref.File, Offset: r.offset, Bad: r.bad})
}
