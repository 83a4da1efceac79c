package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/coreos/go-systemd/v22/unit"
	"golang.org/x/sys/unix"

	"trinas/agent/mounts"
)

// Missing says why a data directory cannot be used yet.
type Missing struct {
	Dir   string
	Cause string // "its disk is not mounted at /srv yet"
	Do    string // what an admin can do
}

func (m *Missing) Error() string { return fmt.Sprintf("data_dir %s: %s: %s", m.Dir, m.Cause, m.Do) }

// Look returns nil when dir can be used, and else *Missing. An agent that began without the disk would make an identity, or find an
// old one, beside the data that others count on.
//
// A disk that is to be there has a mount unit, from /etc/fstab or the admin's own, and what is at its place before it is mounted is not
// the data. A directory that is not there at all may be a disk without a unit (a ZFS pool that is not imported), or a mistake: only with
// mayMake, for the one that nobody has chosen, is that no matter. Looking also has an automount mount its disk, which can take minutes.
func Look(dir string, mayMake bool) error { return look("/", dir, mayMake) }

// LookForDisk is the part of Look that checks the mounts.
func LookForDisk(dir string) error { return lookForDisk("/", dir) }

// lookForDisk finds units and mounts below root.
func lookForDisk(root, dir string) error {
	if f, err := os.Open(dir); err == nil {
		defer f.Close()
	}
	for at := target(dir); at != filepath.Dir(at); at = filepath.Dir(at) {
		name := unit.UnitNamePathEscape(at) + ".mount"
		if !wanted(root, name) {
			continue
		}
		mounted, err := isMounted(root, at)
		if err != nil {
			return &Missing{dir, err.Error(), "mount /proc"}
		}
		if !mounted {
			return &Missing{dir, "its disk is not mounted at " + at + " yet",
				"systemctl status " + name + " says why; if no disk belongs there, remove it from /etc/fstab, then systemctl daemon-reload"}
		}
	}
	return nil
}

func look(root, dir string, mayMake bool) error {
	if why := cmp.Or(lookForDisk(root, dir), foreign(dir)); why != nil {
		return why
	}
	f, err := os.Open(dir)
	if err == nil {
		f.Close()
	}
	switch {
	case err == nil, mayMake && errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return &Missing{dir, "it does not exist", "mount its disk; or correct data_dir in trinas.toml, then systemctl restart trinas; or create it: mkdir -m 700 " + dir}
	}
	return &Missing{dir, err.Error(), "make sure that the user trinas may enter the directories above it, and that it is not below /home"}
}

// foreign finds what somebody else owns in dir and this process may not write to, as after a copy that has not kept owners. It
// skips lost+found. It also skips root's entries, because the files of trinas are given to the agent's user before this check.
func foreign(dir string) error {
	paths := []string{target(dir)}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() != "lost+found" {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	us := os.Getuid()
	for i, path := range paths {
		var st unix.Stat_t
		if unix.Lstat(path, &st) != nil || st.Mode&unix.S_IFMT == unix.S_IFLNK || int(st.Uid) == us || i > 0 && st.Uid == 0 ||
			!errors.Is(unix.Access(path, unix.R_OK|unix.W_OK), unix.EACCES) {
			continue
		}
		do := fmt.Sprintf("chown -R %d:%d %s", us, os.Getgid(), target(dir))
		if us != 0 && st.Uid == 0 {
			do = "run this as root"
		}
		return &Missing{dir, fmt.Sprintf("%s belongs to user %d, and user %d may not write to it", path, st.Uid, us), do}
	}
	return nil
}

// target is what dir stands for: a symbolic link may lead to a disk that is not there.
func target(dir string) string {
	if !filepath.IsAbs(dir) {
		dir, _ = filepath.Abs(dir) // if the working directory is gone, so is dir
	}
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		return real
	}
	if link, err := os.Readlink(dir); err == nil {
		if !filepath.IsAbs(link) {
			link = filepath.Join(filepath.Dir(dir), link)
		}
		return filepath.Clean(link)
	}
	return filepath.Clean(dir)
}

// wanted reports whether an admin has said that there is to be a mount (systemd.unit(5)). Units that packages bring are only offers, and
// one that is masked is a link to /dev/null.
func wanted(root, name string) bool {
	for _, dir := range []string{"etc/systemd/system", "run/systemd/system", "run/systemd/generator"} {
		if info, err := os.Stat(filepath.Join(root, dir, name)); err == nil && info.Mode().IsRegular() {
			return true
		}
	}
	return false
}

// isMounted reports whether a file system is mounted there, and not only what would mount it (autofs).
func isMounted(root, dir string) (bool, error) {
	all, err := mounts.Read(root)
	return slices.ContainsFunc(all, func(m mounts.Mount) bool { return m.Dir == dir && m.Type != "autofs" }), err
}
