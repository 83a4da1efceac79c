package mirror

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica/disk"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file handles blocks that the source cannot read. The copy gets them marked as bad, and its
// manifest lists them (DESIGN.md, Bad blocks).

const (
	// retryBadEvery is how often the source is asked whether it can read such blocks again.
	retryBadEvery = 10 * time.Minute
	// maxListedRanges bounds control.BadBlocks.Ranges.
	maxListedRanges = 16
)

// olderMirrorError is the source's error for a mirror that cannot mark a bad block.
func olderMirrorError(offset uint64) error {
	return fmt.Errorf("the block at offset %d is bad, and the mirror's version cannot continue past it: upgrade trinas at the mirror's site", offset)
}

// explainOlderSource adds the next step to an error that a bad block may have caused at a source of an
// older version. Such a source does not say why it cannot read.
func (p *puller) explainOlderSource(ctx context.Context, err error) error {
	var h hello
	if !errors.Is(err, errNoData) && !errors.Is(err, errRefused) || p.client.call(ctx, routeHello, nothing{}, &h) != nil || h.BadBlocks {
		return err
	}
	return fmt.Errorf("%w; if the cause is a bad block, upgrade trinas at the source: its version cannot continue past one", err)
}

// markBad makes reads of blocks of the file fail. They would otherwise return the base's bytes, or zeros.
func (r *receiver) markBad(ctx context.Context, bad badRanges) error {
	for _, each := range bad {
		blocks := (each.Length + disk.BlockBytes - 1) / disk.BlockBytes
		err := r.Node.RequireBadBlockMarks(ctx, r.ID)
		if err == nil {
			_, err = r.Do(ctx, volume.Op{Kind: volume.Write, File: r.ref.File, Gen: r.ref.Gen, Offset: each.Offset, Data: make([]byte, blocks*disk.BlockBytes), Bad: true})
		}
		if err != nil {
			return fmt.Errorf("mark the block at offset %d, which is bad at the source: %w", each.Offset, err)
		}
	}
	return nil
}

// inheritedBad returns the bad blocks that a disk has from its base.
func (t *transfer) inheritedBad(ctx context.Context, d manifestDisk) (badRanges, error) {
	if d.Base == nil {
		return nil, nil
	}
	base, _ := parsePointID(d.Base.Point)
	var m manifest
	if err := t.Read(ctx, t.path(copiesDir, base.guest, base.id), &m); err != nil && !errors.Is(err, store.ErrNoRecord) { // a hold has none
		return nil, err
	}
	for _, other := range m.Disks {
		if other.Path == d.Base.Path {
			return other.Bad.without(d.SizeBytes, math.MaxUint64), nil
		}
	}
	return nil, nil
}

// findRecovered asks the source for the newest copy's bad blocks, and returns the offsets of those that
// it can read now. That happens when a replica with a good version returns, and is no change of the disk.
func (t *transfer) findRecovered(ctx context.Context) map[diskRef][]uint64 {
	g, recovered := t.state(), map[diskRef][]uint64{}
	if len(g.damaged) == 0 || !t.final && time.Now().Before(g.retryBadAt) {
		return nil
	}
	for _, d := range g.damaged {
		ref := diskRef{g.newest.id, d.Path}
		if offsets := t.readableAgain(ctx, ref, d); len(offsets) > 0 {
			recovered[ref] = offsets
		}
	}
	if len(recovered) == 0 {
		t.update(t.guest, func(g *guestState) { g.retryBadAt = time.Now().Add(retryBadEvery) })
	}
	return recovered
}

// readableAgain returns the offsets of a disk's bad ranges whose first block the source sends. It
// ignores errors, which must not keep the guest from getting its copy.
func (t *transfer) readableAgain(ctx context.Context, ref diskRef, d manifestDisk) (offsets []uint64) {
	req := dataRequest{Disk: ref, BadBlocks: true}
	for _, r := range d.Bad {
		req.Extents = append(req.Extents, r.Offset)
	}
	body, err := t.client.open(ctx, routeData, req)
	if err != nil {
		return nil
	}
	defer body.Close()
	for next := uint64(0); ; {
		f, err := t.service.codec.decode(body, next, d.SizeBytes)
		if err != nil {
			return offsets
		}
		for _, offset := range req.Extents {
			if next <= offset && offset < f.next && !f.bad.has(offset) {
				offsets = append(offsets, offset)
			}
		}
		next = f.next
	}
}

// fetchRecovered fetches the blocks that findRecovered has found, unless the guest has replaced them.
func (r *receiver) fetchRecovered(ctx context.Context) error {
	if r.disk.Base == nil {
		return nil
	}
	offsets := slices.Clone(r.transfer.recovered[*r.disk.Base])
	return r.fetchExtents(ctx, slices.DeleteFunc(offsets, func(offset uint64) bool { return !r.bad.has(offset) }))
}

// equalsAround reports whether the extent at an offset has the checksum sum if the blocks in skipped
// count as zeros, and has no other bad blocks.
func (c content) equalsAround(ctx context.Context, offset uint64, sum string, skipped badRanges) (bool, error) {
	extent := make([]byte, min(volume.ExtentBytes, c.sizeBytes-offset))
	bad, err := c.readAround(ctx, extent, offset)
	for block := range slices.Chunk(extent, disk.BlockBytes) {
		if skipped.has(offset) {
			clear(block)
		} else if bad.has(offset) {
			return false, err
		}
		offset += disk.BlockBytes
	}
	return sumOf(extent) == sum, err
}

// damagedDisks returns the disks of a stored manifest that lack blocks.
func (m manifest) damagedDisks() []manifestDisk {
	return slices.DeleteFunc(slices.Clone(m.Disks), func(d manifestDisk) bool { return len(d.Bad) == 0 })
}

// describeBad returns nil for a copy without damaged disks.
func describeBad(copyID string, damaged []manifestDisk) *control.BadBlocks {
	if len(damaged) == 0 {
		return nil
	}
	out := &control.BadBlocks{Copy: copyID}
	for _, d := range damaged {
		out.SizeBytes += d.Bad.bytes()
		for _, r := range d.Bad[:min(len(d.Bad), maxListedRanges-len(out.Ranges))] {
			out.Ranges = append(out.Ranges, control.BadRange{Path: text.Name(d.Path), Offset: r.Offset, Length: r.Length})
		}
	}
	return out
}

func badBytes(g control.MirroredGuest) uint64 {
	if g.BadBlocks == nil {
		return 0
	}
	return g.BadBlocks.SizeBytes
}
