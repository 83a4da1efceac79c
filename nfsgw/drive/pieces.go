package drive

import (
	"context"
	"errors"

	replicadisk "trinas/replica/disk"
)

// pieceBytes is the size into which large writes are split while small ones share their volume. A
// small write waits for the large ones that are in the log before it, so smaller ones delay it less.
// It is the smallest size that replicas still write only once (volume.Plan).
const pieceBytes = 256 << 10

// splits reports whether a write is to be done in pieces.
func (d *disk) splits(offset int64, bytes int) bool {
	mixed := d.server.opt.HasSmallWrites
	return bytes >= 2*pieceBytes && offset%replicadisk.BlockBytes == 0 && mixed != nil && mixed(d.vol)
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
