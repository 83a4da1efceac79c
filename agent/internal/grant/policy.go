package grant

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"trinas/agent/config"
	"trinas/replica"
)

// Policy decides which directories the agent's user may get. A user who can write where root reads its
// configuration becomes root, so a path from the agent must be one of these:
//
//   - a directory that root has named in trinas.toml,
//   - one that is the user's already, for example because root has given it to trinas init,
//   - one that holds a node or a pool, or
//   - an empty or new one that nothing else can be meant for: outside the system's directories, and
//     either a mount point or with "trinas" in its name.
type Policy struct {
	User User
	// Config is trinas.toml alone, without the choice that the agent can write.
	Config config.Config
	// Entries are the names that belong to trinas in a data directory. Other files keep their owners.
	Entries []string

	root string // tests put their directory before each path
}

// systemDirs are where programs look for configuration, scripts and plugins.
func systemDirs() []string {
	return []string{"bin", "boot", "dev", "efi", "etc", "home", "lib", "lib32", "lib64", "libx32", "opt", "proc", "root", "run", "sbin", "sys", "tmp", "usr", "var"}
}

// open returns a directory that the user may get. Its name has no symbolic links. With create, a missing one
// is created in an existing parent.
func (p Policy) open(path string, create bool) (*os.File, error) {
	if err := checkPlain(path); err != nil {
		return nil, err
	}
	dir, err := openDir(p.root + path)
	if errors.Is(err, fs.ErrNotExist) && create {
		dir, err = p.create(p.root + path)
	}
	if err != nil {
		return nil, err
	}
	if err := p.check(dir); err != nil {
		dir.Close()
		return nil, err
	}
	return dir, nil
}

func checkPlain(path string) error {
	if !filepath.IsAbs(path) || filepath.Clean(path) != path {
		return fmt.Errorf("%q is not a plain absolute path: choose another", path)
	}
	return nil
}

// openDir does not follow the links in /proc, which lead into containers.
func openDir(path string) (*os.File, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_MAGICLINKS})
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	if path, err = os.Readlink(fmt.Sprintf("/proc/self/fd/%d", fd)); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

func (p Policy) create(path string) (*os.File, error) {
	parent, err := openDir(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	name := filepath.Base(path)
	if real := filepath.Join(parent.Name(), name); path != p.root+filepath.Clean(p.Config.DataDir) && path != p.root+filepath.Clean(p.Config.StateDir) &&
		(!isOnDisk(parent) || !p.isMeantForTrinas(real, false)) {
		return nil, notGiven(real)
	}
	if err := unix.Mkdirat(int(parent.Fd()), name, 0o700); err != nil {
		return nil, &fs.PathError{Op: "mkdir", Path: path, Err: err}
	}
	if err := parent.Sync(); err != nil {
		return nil, err
	}
	return openIn(parent, name, unix.O_DIRECTORY)
}

func notGiven(path string) error {
	return fmt.Errorf("root has not given %s to the user %s: if it is meant for trinas alone, run install -d -m 700 -o %[2]s -g %[2]s %[1]s", path, UserName)
}

func (p Policy) check(dir *os.File) error {
	info, err := dir.Stat()
	if err != nil {
		return err
	}
	owner := ownerOf(info)
	switch {
	case p.isAt(dir, p.Config.DataDir), p.isAt(dir, p.Config.StateDir):
		return nil
	case !isOnDisk(dir), owner.UID != 0 && owner.UID != p.User.UID:
	case owner == p.User:
		return nil
	case info.Mode().Perm()&0o002 == 0 && holdsNode(dir): // else the agent could have put that there
		return nil
	case isEmpty(dir) && (owner.UID == p.User.UID || p.isMeantForTrinas(dir.Name(), isMountPoint(dir))):
		return nil
	}
	return notGiven(dir.Name())
}

// isAt reports whether dir is the directory that the configuration names.
func (p Policy) isAt(dir *os.File, configured string) bool {
	real, err := filepath.EvalSymlinks(p.root + configured)
	return configured != "" && err == nil && real == dir.Name()
}

func (p Policy) isMeantForTrinas(path string, mountPoint bool) bool {
	path = strings.TrimPrefix(path, p.root)
	top, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	isNamed := strings.Contains(filepath.Base(path), "trinas")
	if filepath.Dir(path) == "/var/lib" {
		return isNamed
	}
	return (isNamed || mountPoint) && top != "" && !slices.Contains(systemDirs(), top)
}

// isOnDisk excludes the kernel's own file systems, and those whose server could be the agent.
func isOnDisk(dir *os.File) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(int(dir.Fd()), &st) == nil && st.Blocks > 0 &&
		!slices.Contains([]uint32{unix.NFS_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC}, uint32(st.Type))
}

func isMountPoint(dir *os.File) bool {
	var st unix.Statx_t
	return unix.Statx(int(dir.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

func holdsNode(dir *os.File) bool {
	return slices.ContainsFunc(replica.IdentityFiles(), func(name string) bool {
		var st unix.Stat_t
		return unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Mode&unix.S_IFMT == unix.S_IFREG
	})
}

// isEmpty ignores what a new file system has, and an empty log device.
func isEmpty(dir *os.File) bool {
	names, err := list(dir)
	return err == nil && !slices.ContainsFunc(names, func(name string) bool {
		if name != replica.LogDir {
			return name != "lost+found" && name != ".zfs"
		}
		log, err := openIn(dir, name, unix.O_DIRECTORY)
		if err != nil {
			return true
		}
		defer log.Close()
		return !isEmpty(log)
	})
}

// linkedLog opens the directory that root has linked in as the log, or returns nil. The agent cannot
// make a link that belongs to root, and cannot change the meaning of an absolute one by moving it.
func linkedLog(dir *os.File) *os.File {
	fd, err := unix.Openat(int(dir.Fd()), replica.LogDir, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(fd, "", target)
	if err != nil || unix.Fstat(fd, &st) != nil || st.Uid != 0 || !filepath.IsAbs(string(target[:n])) {
		return nil
	}
	log, _ := openDir(string(target[:n])) // the agent reports a broken link
	return log
}

// eachTree calls do for a directory of the agent, and then for its log if that is a link.
func (p Policy) eachTree(dir *os.File, do func(*transfer, *os.File) error) error {
	t := &transfer{to: p.User, entries: p.Entries}
	if p.isAt(dir, p.Config.StateDir) {
		t.entries = nil
	}
	if err := do(t, dir); err != nil {
		return err
	}
	log := linkedLog(dir)
	if log == nil {
		return nil
	}
	defer log.Close()
	return do(&transfer{to: p.User}, log)
}
