package disk

import (
	"errors"
	"fmt"
	"math/rand/v2"
)

// BallastFile only occupies space, which is released when something must be written to a completely full
// disk. A node cannot start without writing its small files (ReplaceFile), and cannot delete anything without
// writing its log.
const (
	BallastFile  = "ballast"
	ballastBytes = 1 << 20
)

// KeepBallast creates a ballast of 1 MiB, unless it exists.
func KeepBallast(fsys FS) error { return KeepBallastOf(fsys, ballastBytes) }

// KeepBallastOf is KeepBallast with a size, which is a multiple of BlockBytes.
func KeepBallastOf(fsys FS, sizeBytes int64) error {
	if info, err := fsys.Stat(BallastFile); err == nil && info.SizeBytes == sizeBytes {
		return nil
	}
	space, err := fsys.Space()
	if err != nil {
		return err
	}
	f, err := fsys.Open(BallastFile, Create)
	if err != nil {
		return fmt.Errorf("create %s: %w", fsys.Path(BallastFile), err)
	}
	if err = f.Truncate(0); err == nil && space.CopyOnWrite {
		err = writeNoise(f, sizeBytes)
	} else if err == nil {
		err = f.Preallocate(sizeBytes)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		DropBallast(fsys) // it may have its full size without occupying that space
		return fmt.Errorf("write %s: %w", fsys.Path(BallastFile), err)
	}
	return nil
}

// writeNoise fills a file with bytes that a file system can neither compress nor deduplicate.
func writeNoise(f File, sizeBytes int64) error {
	b := make([]byte, min(sizeBytes, zeroChunkBytes))
	random := rand.NewChaCha8([32]byte{})
	for off := int64(0); off < sizeBytes; off += int64(len(b)) {
		b = b[:min(int64(len(b)), sizeBytes-off)]
		_, _ = random.Read(b) // it never fails
		if _, err := f.WriteAt(b, off); err != nil {
			return err
		}
	}
	return f.Sync()
}

// ShrinkBallast releases 1 MiB of the ballast, and reports false if there was none. It keeps the rest for the
// next time, because other writers may take whatever is released.
func ShrinkBallast(fsys FS) bool {
	info, err := fsys.Stat(BallastFile)
	if err != nil || info.SizeBytes <= ballastBytes {
		return DropBallast(fsys)
	}
	f, err := fsys.Open(BallastFile, ReadWrite)
	if err == nil {
		err = errors.Join(f.Truncate(info.SizeBytes-ballastBytes), f.Sync(), f.Close())
	}
	return err == nil || DropBallast(fsys) // even a truncation may need space
}

// DropBallast releases the ballast's space, and reports false if there was none. ZFS and btrfs may take some
// seconds to make that space available.
func DropBallast(fsys FS) bool {
	return fsys.Remove(BallastFile) == nil && fsys.SyncDir(".") == nil
}
