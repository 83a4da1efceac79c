package trim

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Disk is a mounted file system that lies in an image.
type Disk struct {
	Image string // the file of its loop device

	folder *os.File // so it stays the same one, whatever a container does with the path
}

// Open opens the file system that a directory is in.
func Open(folder string) (*Disk, error) {
	f, err := os.OpenFile(folder, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, fmt.Errorf("%w; name the directory where the disk is mounted", err)
	}
	image, err := imageOf(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Disk{Image: image, folder: f}, nil
}

// Close lets the file system be unmounted.
func (d *Disk) Close() error { return d.folder.Close() }

// imageOf asks the loop device (Linux, Documentation/ABI/testing/sysfs-block-loop).
func imageOf(folder *os.File) (string, error) {
	var st unix.Stat_t
	var system unix.Statfs_t
	if err := errors.Join(unix.Fstat(int(folder.Fd()), &st), unix.Fstatfs(int(folder.Fd()), &system)); err != nil {
		return "", err
	}
	loop := fmt.Sprintf("/sys/dev/block/%d:%d/loop/", unix.Major(st.Dev), unix.Minor(st.Dev))
	image, err := os.ReadFile(loop + "backing_file")
	if errors.Is(err, fs.ErrNotExist) {
		return "", errors.New("it is on no loop device, as a container's disk is: use fstrim")
	}
	offset, err2 := os.ReadFile(loop + "offset")
	switch err = errors.Join(err, err2); {
	case err != nil:
		return "", err
	case system.Type != unix.EXT4_SUPER_MAGIC || string(offset) != "0\n":
		return "", errors.New("only ext4 without a partition table can be trimmed: fill this one with a file of zeros, and remove that")
	}
	return strings.TrimSuffix(string(image), "\n"), nil
}
