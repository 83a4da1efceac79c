package rescue

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"trinas/replica/volume"
)

// destination is the directory that receives a copy. Names are relative to it, and none leads out of it.
type destination struct {
	*os.Root
	path string // absolute, for messages
}

// openDestination opens dest when it is a directory, else the one above it. name is the copy's there: its own in a directory, else dest's.
func openDestination(dest, own string) (d *destination, name string, err error) {
	if dest == "" {
		return nil, "", errors.New("the destination has no name: give a directory, or a name that is not there yet")
	}
	dest = filepath.Clean(dest)
	d, err = openDirectory(dest)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		own = filepath.Base(dest)
		d, err = openDirectory(filepath.Dir(dest))
	}
	return d, own, err
}

// openDirectory opens a directory that no symbolic link leads to.
func openDirectory(path string) (*destination, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if errors.Is(err, unix.ELOOP) {
		return nil, linkError(path)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)
	root, err := os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d", fd)) // the very one, whatever is at path by now
	if err != nil {
		return nil, err
	}
	if path, err = filepath.Abs(path); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return &destination{root, path}, nil
}

// linkError names the first symbolic link in a path.
func linkError(path string) error {
	for end := 1; end <= len(path); end++ {
		if end < len(path) && path[end] != '/' {
			continue
		}
		if target, err := os.Readlink(path[:end]); err == nil {
			return fmt.Errorf("%s is a symbolic link to %s, which an earlier copy may have made: nothing was copied; if it is to go there, name that place itself",
				path[:end], target)
		}
	}
	return fmt.Errorf("a symbolic link leads to %s: nothing was copied; name the place itself", path)
}

// full puts the destination's path into an error about a name in it, if it is one.
func (d *destination) full(err error) error {
	switch e := err.(type) { // not one that is wrapped: it has been here
	case *fs.PathError:
		if !filepath.IsAbs(e.Path) {
			e.Path = filepath.Join(d.path, e.Path)
		}
	case *os.LinkError:
		if !filepath.IsAbs(e.New) {
			e.New = filepath.Join(d.path, e.New)
		}
	}
	return err
}

// at does something to a name that os.Root cannot: do gets the open directory that it is in.
func (d *destination) at(op, name string, do func(dir int, base string) error) error {
	dir, err := d.Open(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := do(int(dir.Fd()), filepath.Base(name)); err != nil {
		return &fs.PathError{Op: op, Path: name, Err: err}
	}
	return nil
}

func (d *destination) mknod(attr volume.Attr, name string) error {
	kind := map[volume.FileType]uint32{volume.Block: unix.S_IFBLK, volume.Char: unix.S_IFCHR,
		volume.Socket: unix.S_IFSOCK, volume.FIFO: unix.S_IFIFO}[attr.Type]
	return d.at("mknod", name, func(dir int, base string) error {
		return unix.Mknodat(dir, base, kind|0o600, int(unix.Mkdev(attr.Rdev[0], attr.Rdev[1])))
	})
}

// keepAttributes returns the copy its owner, mode and times, in this order: a change of owner
// clears set-id bits.
func (d *destination) keepAttributes(attr volume.Attr, name string) error {
	return d.at("set attributes of", name, func(dir int, base string) error {
		if os.Geteuid() == 0 {
			if err := unix.Fchownat(dir, base, int(attr.UID), int(attr.GID), unix.AT_SYMLINK_NOFOLLOW); err != nil {
				return err
			}
		}
		if attr.Type != volume.SymLink {
			if err := unix.Fchmodat(dir, base, attr.Mode&0o7777, 0); err != nil {
				return err
			}
		}
		times := []unix.Timespec{unix.NsecToTimespec(attr.Atime), unix.NsecToTimespec(attr.Mtime)}
		return unix.UtimesNanoAt(dir, base, times, unix.AT_SYMLINK_NOFOLLOW)
	})
}
