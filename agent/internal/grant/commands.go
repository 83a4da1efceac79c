package grant

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"trinas/replica"
	"trinas/replica/disk"
)

// This file serves the commands that root runs on the agent's directories.

// OwnerOf returns the owner of a file. ok is false unless this process is root, and the owner is not.
func OwnerOf(path string) (owner User, ok bool) {
	info, err := os.Stat(path)
	if err != nil || os.Geteuid() != 0 {
		return owner, false
	}
	if owner = ownerOf(info); owner.GID == 0 { // see NoteRootUse
		if service, err := Lookup(); err == nil && service.UID == owner.UID {
			owner = service
		}
	}
	return owner, owner.UID != 0
}

// Offer gives the user a new or empty directory that root has named on the command line. It leaves any
// other path alone, for the command to refuse. withdraw undoes that while the directory is still empty.
func (u User) Offer(path string) (withdraw func()) {
	created := os.Mkdir(path, 0o700) == nil
	if created {
		_ = disk.OS(filepath.Dir(path)).SyncDir(".") // a disk that fails here also fails the command
	}
	offer := func(from, to User) bool {
		dir, err := openDir(path)
		if err != nil {
			return false
		}
		defer dir.Close()
		info, err := dir.Stat()
		if err != nil || ownerOf(info).UID != from.UID || !isOnDisk(dir) || !isEmpty(dir) {
			return false
		}
		return (&transfer{to: to, entries: []string{replica.LogDir}}).complete(dir) == nil
	}
	offered := offer(User{}, u)
	return func() {
		if created {
			_ = os.Remove(path)
		} else if offered {
			offer(u, User{})
		}
	}
}

// Do calls do with the user's permissions, in the whole process. The agent chooses its data directory
// and can put links there, so a command must not delete or copy files in it as root.
func (u User) Do(do func() error) error {
	groups, err := syscall.Getgroups()
	if err != nil {
		return err
	}
	gid := os.Getegid()
	err = errors.Join(syscall.Setgroups(nil), syscall.Setegid(u.GID), syscall.Seteuid(u.UID))
	if err != nil {
		err = fmt.Errorf("change to user %d, who owns the node's files: %w", u.UID, err)
	} else {
		err = do()
	}
	return errors.Join(err, syscall.Seteuid(0), syscall.Setegid(gid), syscall.Setgroups(groups))
}
