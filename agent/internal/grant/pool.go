package grant

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"trinas/replica"
)

// This file gives the agent the directories of its named pools.

// maxPoolRequests are served at once, besides maxRequests. That is several for each pool of a node.
const maxPoolRequests = 64

// isForPool reports whether a request can hang with a pool's disk.
func (r request) isForPool() bool { return r.Do == "pool" || r.Do == "new-pool" }

// givePool gives the user the pool that a directory holds. Without one, "new-pool" is answered like
// "directory". "pool" then changes nothing, because the directory is the mount point of a missing disk.
func (h *Helper) givePool(p Policy, r request, expose func(*os.File) error) error {
	dir, pools, err := p.openPool(r.Path)
	switch {
	case err != nil:
		return err
	case dir != nil:
		defer dir.Close()
		return h.give(&transfer{to: p.User, entries: pools}, dir, p.root, expose)
	case r.Do == "new-pool":
		return h.giveDirectory(p, r, expose)
	}
	return nil
}

// openPool returns a directory that holds a pool, and the names of the pool's subdirectories. dir is nil if
// path is missing or holds none.
func (p Policy) openPool(path string) (dir *os.File, pools []string, err error) {
	if err := checkPlain(path); err != nil {
		return nil, nil, err
	}
	if dir, err = openDir(p.root + path); errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, err
	}
	if pools, err = poolsIn(dir); err == nil && len(pools) > 0 {
		if err = p.checkPool(dir); err == nil {
			return dir, pools, nil
		}
	}
	dir.Close()
	return nil, nil, err
}

func (p Policy) checkPool(dir *os.File) error {
	info, err := dir.Stat()
	if err != nil {
		return err
	}
	// The agent could have put a pool into a directory that others than its owner may write to.
	if owner := ownerOf(info); isOnDisk(dir) && (owner.UID == p.User.UID || owner.UID == 0 && info.Mode().Perm()&0o022 == 0) {
		return nil
	}
	return notGiven(dir.Name())
}

func poolsIn(dir *os.File) ([]string, error) {
	names, err := list(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		var st unix.Stat_t
		return !replica.IsPoolDir(name) || unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR
	}), err
}

// NoteRootUseOfPool is NoteRootUse for a pool's directory. It leaves one alone that holds no pool.
func NoteRootUseOfPool(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil // the next use of the directory reports the error
	}
	defer dir.Close()
	if pools, _ := poolsIn(dir); len(pools) == 0 {
		return nil
	}
	return NoteRootUse(path)
}
