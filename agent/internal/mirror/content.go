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

func (p pair) contentOf(s volume.NamedSnapshot) content {
	return content{p.Volume, s.SnapshotRef, s.SizeBytes}
}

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
)

// window has the checksums of up to windowExtents, from an offset that is a multiple of windowBytes.
type window struct {
	// Sums has the SHA-256 of each extent. It is "", or missing, for an extent of zeros.
	Sums []string `json:"sums"`
	// Next is an offset before which only zeros follow the window.
	Next uint64 `json:"next"`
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
		extent, sum := buf[:min(volume.ExtentBytes, end-offset)], ""
		if err := c.read(ctx, extent, offset); err != nil {
			return w, err
		}
		if !isZero(extent) {
			sum = hex.EncodeToString(new(sha256.Sum256(extent))[:])
		}
		w.Sums = append(w.Sums, sum)
	}
	return w, nil
}

func isZero(p []byte) bool {
	var zeros [disk.BlockBytes]byte
	for len(p) > len(zeros) && bytes.Equal(p[:len(zeros)], zeros[:]) {
		p = p[len(zeros):]
	}
	return len(p) <= len(zeros) && bytes.Equal(p, zeros[:len(p)])
}
