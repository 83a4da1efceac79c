package drive

import (
	"context"
	"errors"

	replicadisk "trinas/replica/disk"
	"trinas/replica/volume"
)

// pieceBytes is the size into which large writes are split while small ones share their volume. A
// small write waits for the large ones that are in the log before it, so smaller ones delay it less.
const pieceBytes = 256 << 10

// splits reports whether a write is to be done in pieces.
func (d *disk) splits(offset int64, p []byte) bool {
	switch opt := &d.server.opt; {
	case len(p) < 2*pieceBytes || offset%replicadisk.BlockBytes != 0:
		return false
	case opt.ShouldSplit != nil:
		return opt.ShouldSplit(d.vol, volume.Op{Kind: volume.Write, File: d.file, Gen: d.gen, Offset: uint64(offset), Data: p})
	default:
		return opt.HasSmallWrites != nil && opt.HasSmallWrites(d.vol)
	}
}

// writeInPieces writes both halves of p at once, so that one is sent while the other is synced.
func (d *disk) writeInPieces(ctx context.Context, offset int64, p []byte) error {
	half := len(p) / pieceBytes / 2 * pieceBytes
	second := make(chan error, 1)
	go func() { second <- d.writeInOrder(ctx, offset+int64(half), p[half:]) }()
	return errors.Join(d.writeInOrder(ctx, offset, p[:half]), <-second)
}

// writeInOrder writes one piece after the other. The last one includes the remainder.
func (d *disk) writeInOrder(ctx context.Context, offset int64, p []byte) error {
	for ; len(p) >= 2*pieceBytes; offset, p = offset+pieceBytes, p[pieceBytes:] {
		if err := d.write(ctx, offset, p[:pieceBytes], nil); err != nil {
			return err
		}
	}
	return d.write(ctx, offset, p, nil)
}
