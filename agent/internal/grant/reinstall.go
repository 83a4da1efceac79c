package grant

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// After a reinstallation, the agent's user may have another ID than the owner of the node's disks. The Helper
// takes nothing from another user, so root's commands do that.

// GiveNode gives the user a directory that root has named, and that holds a node. It may have any owner.
func (p Policy) GiveNode(path string) error {
	p.Config.DataDir = path
	return p.Give(path)
}

// GivePool gives the user the pool in a directory that belongs to another user than root. It changes nothing
// unless that user owns the pool's subdirectory too, which the agent cannot have brought about. So the path may
// come from the agent's files.
func (u User) GivePool(path string) error {
	dir, err := openDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil || !isOnDisk(dir) {
		return err
	}
	owner := ownerOf(info).UID
	pools, err := poolsIn(dir)
	if err != nil || len(pools) == 0 || owner == 0 || owner == u.UID || !allBelongTo(owner, dir, pools) {
		return err
	}
	if err := (&transfer{to: u, entries: pools}).complete(dir); err != nil {
		return fmt.Errorf("give the pool in %s to the user %s: %w", path, UserName, err)
	}
	return nil
}

func allBelongTo(uid int, dir *os.File, names []string) bool {
	for _, name := range names {
		var st unix.Stat_t
		if unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil || int(st.Uid) != uid {
			return false
		}
	}
	return true
}
