package trim

import (
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// The container continues meanwhile, so it keeps a part of its free space at all times.
const (
	spareShare = 8
	spareBytes = 1 << 30 // at most
)

// holder is the file that holds free blocks, so that nobody else gets them while they are overwritten.
type holder struct {
	*os.File
	used  []volume.Run // of the image
	end   uint64       // of the file
	stale []volume.Run // of the file: what lies in used
}

// takeStale is steps 1 and 2.
//
// ext4 allocates its long free ranges first, so the space that is spared consists of the gaps that deleted
// files have left. To get these, the same amount is freed, and allocated again. Freed blocks count as free at
// once, but are reused only after the journal's next commit, which an allocation forces if it finds no others
// (Linux, fs/ext4: ext4_mb_clear_bb, ext4_should_retry_alloc). If a commit comes in between, some gaps stay
// until the next run.
func (h *holder) takeStale() error {
	forUsers, _, err := h.free()
	if err != nil {
		return err
	}
	spare := min(forUsers/spareShare, spareBytes)
	if err := h.take(math.MaxUint64, spare); err != nil {
		return err
	}
	_, gaps, err := h.free()
	if err != nil {
		return err
	}
	if err := h.giveBackHoles(gaps); err != nil {
		return err
	}
	if err := h.take(gaps, spare); err != nil {
		return err
	}
	return h.giveBackHoles(math.MaxUint64)
}

// free tells how many bytes of the file system anybody may take, and how many root may.
func (h *holder) free() (forUsers, forRoot uint64, err error) {
	var fs unix.Statfs_t
	err = unix.Fstatfs(int(h.Fd()), &fs)
	return fs.Bavail * uint64(fs.Bsize), fs.Bfree * uint64(fs.Bsize), err
}

// take adds up to so many free bytes to the file, leaves the container spare, and finds what is stale now.
func (h *holder) take(most, spare uint64) error {
	free, _, err := h.free()
	bytes := min(most, free-min(free, spare)) &^ (disk.BlockBytes - 1)
	if err != nil || bytes == 0 {
		return err
	}
	// Where the container was quicker, ext4 leaves the file what it has got.
	if err := unix.Fallocate(int(h.Fd()), 0, int64(h.end), int64(bytes)); err != nil && !disk.IsNoSpace(err) {
		return err
	}
	places, err := placesOf(h.File)
	h.end, h.stale = h.end+bytes, overlap(places, h.used)
	return err
}

// giveBackHoles frees up to that many bytes that are not stale.
func (h *holder) giveBackHoles(most uint64) error {
	from := uint64(0)
	for _, r := range append(slices.Clip(h.stale), volume.Run{Offset: h.end}) {
		bytes := min(r.Offset-from, most)
		if err := h.giveBack(from, bytes); err != nil {
			return err
		}
		from, most = r.End, most-bytes
	}
	return nil
}

func (h *holder) giveBack(offset, bytes uint64) error {
	if bytes == 0 {
		return nil
	}
	return unix.Fallocate(int(h.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, int64(offset), int64(bytes))
}
