// Package grant gives the agent its data directory and its pools. The agent runs as an unprivileged
// user in a read-only sandbox, while such a directory can be anywhere, can be mounted at any time, and
// belongs to root after an upgrade or on a new disk. So a helper that runs as root
// (trinas-data.service) changes its owner, and makes it writable in the agent's sandbox. It also reads
// the status of thin pools, which the kernel shows only to root.
//
// It must never trust a path from the agent, or follow a link that the agent may have made.
//
// Floor 6.
package grant

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// UserName is the user of trinas.service (systemd/sysusers/trinas.conf).
const UserName = "trinas"

// User is the owner of a directory. The zero User is root.
type User struct{ UID, GID int }

// Lookup returns the user of trinas.service.
func Lookup() (User, error) {
	found, err := user.Lookup(UserName)
	if err != nil {
		return User{}, fmt.Errorf("%w: run systemd-sysusers to create it", err)
	}
	uid, uidErr := strconv.Atoi(found.Uid)
	gid, gidErr := strconv.Atoi(found.Gid)
	return User{uid, gid}, errors.Join(uidErr, gidErr)
}

func ownerOf(info fs.FileInfo) User {
	st := info.Sys().(*syscall.Stat_t)
	return User{int(st.Uid), int(st.Gid)}
}

// transfer changes the owner of a node's files. The directory's own group records the progress, so an
// interrupted transfer is repeated:
//
//	owner of the directory   meaning
//	root                     not begun
//	the user, group root     some files may still be root's
//	the user and its group   complete, and durable
type transfer struct {
	to      User
	entries []string // the names that belong to trinas at the top; nil: all
	// shared keeps the files usable for an older agent that is still running. That is root, but without
	// the capability to override permissions.
	shared bool
	seen   snapshot // may be nil

	changed int
}

// snapshot has the directories in which all files were the user's, by path. One whose change time is
// still the same has got no new file, and need not be read.
type snapshot map[string]seenDir

type seenDir struct {
	Changed int64    `json:"changed"` // in ns
	Subdirs []string `json:"subdirs,omitempty"`
}

const (
	// timeResolution is that of the coarsest file system's timestamps.
	timeResolution = time.Second
	// maxDepth is more than a node's directories have.
	maxDepth = 8
)

// namesIn lists what belongs to trinas at the top of a directory. Some of it may be missing.
func (t *transfer) namesIn(dir *os.File) ([]string, error) {
	if t.entries != nil {
		return t.entries, nil
	}
	return list(dir)
}

func list(dir *os.File) ([]string, error) {
	if _, err := dir.Seek(0, 0); err != nil {
		return nil, err
	}
	return dir.Readdirnames(0)
}

// hasTopLevel reports whether the directory and its entries are the user's, whatever their group.
func (t *transfer) hasTopLevel(dir *os.File) bool {
	names, err := t.namesIn(dir)
	return err == nil && !slices.ContainsFunc(append([]string{"."}, names...), func(name string) bool {
		var st unix.Stat_t
		return unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && isNodeFile(&st) && int(st.Uid) != t.to.UID
	})
}

// isComplete reports whether run and finish have nothing to do.
func (t *transfer) isComplete(dir *os.File) bool {
	info, err := dir.Stat()
	return err == nil && ownerOf(info) == t.to && t.hasTopLevel(dir)
}

func isNodeFile(st *unix.Stat_t) bool {
	return st.Mode&unix.S_IFMT == unix.S_IFREG || st.Mode&unix.S_IFMT == unix.S_IFDIR
}

// run gives the files to the user. finish must follow, unless they are shared.
func (t *transfer) run(dir *os.File) error {
	names, err := t.namesIn(dir)
	if err == nil {
		err = t.give(dir, 0)
	}
	if err == nil {
		_, err = t.giveAll(dir, names, 0)
	}
	return err
}

// finish records that the transfer is complete, once it is durable.
func (t *transfer) finish(dir *os.File) error {
	names, err := t.namesIn(dir)
	if err != nil {
		return err
	}
	for _, name := range append([]string{"."}, names...) { // the log may have its own file system
		if sub, err := openIn(dir, name, unix.O_DIRECTORY); err == nil {
			err = os.NewSyscallError("syncfs", unix.Syncfs(int(sub.Fd())))
			if sub.Close(); err != nil {
				return fmt.Errorf("%s: %w", sub.Name(), err)
			}
		}
	}
	info, err := dir.Stat()
	if err != nil {
		return err
	}
	return errors.Join(dir.Chmod(info.Mode().Perm()&^0o070), dir.Chown(t.to.UID, t.to.GID))
}

// giveAll gives away the named entries of dir with their contents, and returns those that are directories.
func (t *transfer) giveAll(dir *os.File, names []string, depth int) (subdirs []string, err error) {
	for _, name := range names {
		var st unix.Stat_t
		err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
		isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
		if err != nil {
			err = &fs.PathError{Op: "stat", Path: filepath.Join(dir.Name(), name), Err: err}
		} else if isDir || isNodeFile(&st) && int(st.Uid) != t.to.UID {
			err = t.giveEntry(dir, name, depth)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a running agent removes files
			return nil, err
		}
		if isDir {
			subdirs = append(subdirs, name)
		}
	}
	return subdirs, nil
}

// giveEntry judges the file that it has opened, because the agent can exchange names at any time.
func (t *transfer) giveEntry(parent *os.File, name string, depth int) error {
	f, err := openIn(parent, name, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil || !isNodeFile(&st) {
		return err
	}
	isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
	switch {
	case depth >= maxDepth:
		return fmt.Errorf("%s is not one of trinas's files: move it away", f.Name())
	case int(st.Uid) == t.to.UID:
	case !isDir && st.Nlink > 1:
		return fmt.Errorf("%s has another name, which may be outside the data directory: remove the other hard link", f.Name())
	default:
		err = t.give(f, t.to.GID)
	}
	if err != nil || !isDir {
		return err
	}
	return t.giveContents(f, depth+1)
}

func (t *transfer) giveContents(dir *os.File, depth int) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &st); err != nil {
		return err
	}
	now := seenDir{Changed: st.Ctim.Nano()}
	if before, ok := t.seen[dir.Name()]; ok && before.Changed == now.Changed {
		_, err := t.giveAll(dir, before.Subdirs, depth)
		return err
	}
	isSettled := time.Since(time.Unix(0, now.Changed)) > timeResolution
	names, err := list(dir)
	if err != nil {
		return err
	}
	if now.Subdirs, err = t.giveAll(dir, names, depth); err == nil && isSettled && t.seen != nil {
		t.seen[dir.Name()] = now
	}
	return err
}

// give changes the owner of one file.
func (t *transfer) give(f *os.File, gid int) error {
	if t.shared {
		info, err := f.Stat()
		if err != nil {
			return err
		}
		mode := info.Mode().Perm()
		if err := f.Chmod(mode | mode&0o700>>3); err != nil {
			return err
		}
		gid = 0
	}
	t.changed++
	return f.Chown(t.to.UID, gid)
}

// openIn opens an entry of dir. It follows no link, and does not wait for a FIFO.
func openIn(dir *os.File, name string, flags int) (*os.File, error) {
	path := filepath.Join(dir.Name(), name)
	fd, err := unix.Openat(int(dir.Fd()), name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// NoteRootUse records that root is about to create files in a directory of the agent's user. The next
// start of trinas.service then gives them to that user. systemd does so for the unit's state and runtime
// directories, because it also decides by the owner and the group of the top.
func NoteRootUse(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil // the next use of the directory reports the error
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil || ownerOf(info).UID == 0 || ownerOf(info).GID == 0 {
		return err
	}
	if err := errors.Join(dir.Chown(-1, 0), dir.Sync()); err != nil {
		return fmt.Errorf("%w: start the agent with systemctl start trinas instead", err)
	}
	return nil
}
