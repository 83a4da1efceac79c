package disk

import (
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"
)

// NextData returns the first range [start, end) at or after off that is not a hole. start equals
// end if only holes follow. Files that are not on the real disk are reported as having no holes.
func NextData(f File, off int64) (start, end int64, err error) {
	real, ok := unwrap(f).(*osFile)
	if !ok {
		info, err := f.Stat()
		return off, max(off, info.SizeBytes), err
	}
	start, err = real.f.Seek(off, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return off, off, nil
	}
	if err == nil {
		end, err = real.f.Seek(start, unix.SEEK_HOLE)
	}
	if err == nil && end <= start {
		err = &fs.PathError{Op: "seek", Path: real.f.Name(), Err: errors.New("the file changed while it was read")}
	}
	return start, end, err
}
