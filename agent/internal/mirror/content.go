package mirror

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"syscall"

	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// content is the bytes of a snapshot, or of a file if ref has no name.
type content struct {
	store.Volume
	ref       volume.SnapshotRef
	sizeBytes uint64
}

func contentOf(s store.Snapshot) content { return content{s.In, s.SnapshotRef, s.SizeBytes} }

// read fills p, which holds at most volume.MaxIOBytes.
func (c content) read(ctx context.Context, p []byte, offset uint64) error {
	op := volume.Op{Kind: volume.ReadSnapshot, File: c.ref.File, Gen: c.ref.Gen, Name: c.ref.Name, Offset: offset, Count: uint32(len(p)), Data: p[:0:len(p)]}
	if c.ref.Name == "" {
		op.Kind = volume.Read
	}
	res, err := c.Do(ctx, op)
	switch {
	case errors.Is(err, syscall.ENOENT):
		return errPointGone
	case err != nil:
		return fmt.Errorf("read at offset %d: %w", offset, err)
	case len(res.Data) != len(p):
		return fmt.Errorf("read at offset %d: got %d of %d bytes", offset, len(res.Data), len(p))
	}
	copy(p, res.Data)
	return nil
}

// readAround is read that continues past bad blocks, and returns them. p has zeros there.
func (c content) readAround(ctx context.Context, p []byte, offset uint64) (bad badRanges, err error) {
	runs, err := store.ReadAround(p, offset, func(p []byte, offset uint64) error { return c.read(ctx, p, offset) })
	for _, r := range runs {
		bad = append(bad, badRange{r.Offset, r.End - r.Offset})
	}
	return bad, err
}

// changes is replica.Node.ChangesBetween for a snapshot.
func (c content) changes(ctx context.Context, base volume.SnapshotRef, offset uint64) (volume.Changes, error) {
	changes, err := c.Node.ChangesBetween(ctx, c.ID, base, c.ref, offset)
	if errors.Is(err, replica.ErrNoSnapshot) {
		err = errPointGone
	}
	return changes, err
}

// skipHoles returns an offset, from offset on, before which there are only holes.
func (c content) skipHoles(ctx context.Context, offset uint64) (uint64, error) {
	if c.ref.Name != "" {
		changes, err := c.changes(ctx, volume.SnapshotRef{}, offset)
		if len(changes.Ranges) > 0 {
			return changes.Ranges[0].Offset, nil
		}
		return changes.Next, err
	}
	res, err := c.Do(ctx, volume.Op{Kind: volume.ReadMap, File: c.ref.File, Gen: c.ref.Gen, Offset: offset})
	if err != nil {
		return 0, err
	}
	runs, err := volume.DecodeMap(res.Data)
	if len(runs) > 0 {
		return runs[0].Offset, nil
	}
	return c.sizeBytes, err
}

const (
	windowExtents = 64
	windowBytes   = windowExtents * volume.ExtentBytes
	// maxSearchedBytes bounds the bad blocks of a window that are located exactly. Each costs a search on
	// all replicas, and the window must be ready within requestLimit.
	maxSearchedBytes = 64 * disk.BlockBytes
)

// window has the checksums of up to windowExtents, from an offset that is a multiple of windowBytes.
type window struct {
	// Sums has the SHA-256 of each extent. It is "", or missing, for an extent of zeros.
	Sums []string `json:"sums"`
	// Next is an offset before which only zeros follow the window.
	Next uint64 `json:"next"`
	// Bad has the window's bad blocks, and after maxSearchedBytes all of each extent that has one. In
	// Sums they count as zeros.
	Bad badRanges `json:"bad,omitempty"`
}

func (w window) sum(extent int) string {
	if extent < len(w.Sums) {
		return w.Sums[extent]
	}
	return ""
}

func (c content) sums(ctx context.Context, offset uint64) (window, error) {
	first, err := c.skipHoles(ctx, offset)
	end := min(offset+windowBytes, c.sizeBytes)
	if err != nil || first >= end {
		return window{Next: first}, err
	}
	w, buf := window{Next: end}, make([]byte, volume.ExtentBytes)
	for ; offset < end; offset += volume.ExtentBytes {
		extent := buf[:min(volume.ExtentBytes, end-offset)]
		var bad badRanges
		if w.Bad.bytes() < maxSearchedBytes {
			bad, err = c.readAround(ctx, extent, offset)
		} else if err = c.read(ctx, extent, offset); errors.Is(err, syscall.EIO) {
			bad, err = badRanges{{offset, uint64(len(extent))}}, nil
			clear(extent)
		}
		if err != nil {
			return w, err
		}
		w.Sums, w.Bad = append(w.Sums, sumOf(extent)), append(w.Bad, bad...)
	}
	return w, nil
}

// sumOf returns an extent's element of window.Sums.
func sumOf(extent []byte) string {
	if isZero(extent) {
		return ""
	}
	return hex.EncodeToString(new(sha256.Sum256(extent))[:])
}

func isZero(p []byte) bool {
	var zeros [disk.BlockBytes]byte
	for len(p) > len(zeros) && bytes.Equal(p[:len(zeros)], zeros[:]) {
		p = p[len(zeros):]
	}
	return len(p) <= len(zeros) && bytes.Equal(p, zeros[:len(p)])
}
