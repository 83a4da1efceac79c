// Package trim reclaims the space of files that were deleted inside a container's disk. Such a disk
// is ext4 on a loop device, backed by a file on an NFS mount, and does not support discard. A
// volume stores zeros as holes, so the package writes zeros instead:
//
//  1. An unnamed file allocates the free blocks of the file system. This writes no data.
//  2. The file immediately releases the blocks that are already holes in the image.
//  3. The remaining blocks are zeroed through the file, and released one after the other.
//
// It must never write to anything except that file. A wrong block map or a late write then cannot
// harm the container, and the kernel cleans up however the process ends.
//
// Floor 2.
package trim

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// stepBytes of zeros are written and synced before their blocks are freed.
const stepBytes = 16 << 20

// Map returns the ranges of an image that are no holes, in order.
type Map func(context.Context) ([]volume.Run, error)

// Trim makes free blocks of the file system zeros, where they are no holes of its image, and returns how many bytes these are.
func (d *Disk) Trim(ctx context.Context, image Map, progress func(done, all uint64)) (bytes uint64, err error) {
	if err := unix.Syncfs(int(d.folder.Fd())); err != nil { // what was deleted is free once the journal has that
		return 0, fmt.Errorf("sync the file system: %w", err)
	}
	used, err := image(ctx)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Openat(int(d.folder.Fd()), ".", unix.O_TMPFILE|unix.O_WRONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return 0, fmt.Errorf("make a file there: %w; it has to be mounted for writing", err)
	}
	h := holder{File: os.NewFile(uintptr(fd), "a file without a name"), used: used}
	defer h.Close()
	if err := h.takeStale(); err != nil {
		return 0, fmt.Errorf("take the free blocks: %w", err)
	}
	for _, r := range h.stale {
		bytes += r.End - r.Offset
	}
	return bytes, h.writeZeros(ctx, func(done uint64) { progress(done, bytes) })
}

// writeZeros is step 3.
func (h *holder) writeZeros(ctx context.Context, progress func(done uint64)) error {
	zeros := disk.AlignedBytes(volume.MaxIOBytes)
	var done, synced uint64
	for i, r := range h.stale {
		for at := r.Offset; at < r.End; {
			n, err := h.WriteAt(zeros[:min(r.End-at, volume.MaxIOBytes)], int64(at))
			if err = errors.Join(err, ctx.Err()); err != nil {
				return fmt.Errorf("write zeros: %w", err)
			}
			at, done = at+uint64(n), done+uint64(n)
			if last := i == len(h.stale)-1 && at == r.End; !last && done-synced < stepBytes {
				continue
			}
			if err := errors.Join(h.Sync(), h.giveBack(0, at)); err != nil {
				return fmt.Errorf("write zeros: %w", err)
			}
			synced = done
			progress(done)
		}
	}
	return nil
}
