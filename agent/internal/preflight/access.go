package preflight

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"trinas/agent/datadir"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/setup"
	"trinas/replica"
)

// This file examines what the user of trinas.service may do, from within its sandbox. The sandbox is
// read-only until the agent starts, so only a refusal by permissions (EACCES) counts.

// checkAccess finds what keeps the user out of the data directory, and would still do so after
// trinas-data.service has changed the owners.
func checkAccess(dir string) *Fault {
	for _, path := range []string{dir, filepath.Join(dir, replica.LogDir)} {
		closed := closedParent(path)
		if closed == "" || isSame(closed, dir) {
			continue
		}
		cause := fmt.Sprintf("the user %s may not enter %s, which is on the way to %s", grant.UserName, closed, path)
		if hidden := setup.CheckPlace(closed); hidden != nil {
			return newFault(Data, cause, hidden.Error())
		}
		return newFault(Data, cause, "chmod o+x "+closed)
	}
	if err := datadir.CheckLogLink(dir, replica.LogDir); err != nil {
		return newFault(Data, "the log cannot be written: "+err.Error(), "replace the link")
	}
	for _, name := range append([]string{"."}, replica.DataEntries()...) {
		path := filepath.Join(dir, name)
		var st unix.Stat_t
		if unix.Stat(path, &st) != nil || int(st.Uid) != os.Geteuid() {
			continue
		}
		need := uint32(unix.S_IRUSR)
		if st.Mode&unix.S_IFMT == unix.S_IFDIR {
			need = unix.S_IRWXU
		}
		if st.Mode&need != need {
			return newFault(Data, fmt.Sprintf("%s has mode %o, so the user %s cannot use it", path, st.Mode&0o777, grant.UserName), "chmod u+rwX "+path)
		}
	}
	return nil
}

// maxLinks is the kernel's limit for the symbolic links in one path.
const maxLinks = 40

// closedParent returns the directory on the way to path that this process may not enter, or "".
func closedParent(path string) string {
	for range maxLinks {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrPermission) {
			return ""
		}
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if _, err := os.Lstat(path); err == nil {
				break
			}
		}
		target, err := os.Readlink(path)
		if err != nil {
			return path
		}
		if !filepath.IsAbs(target) {
			parent, _ := filepath.EvalSymlinks(filepath.Dir(path)) // Lstat has just passed through it
			target = filepath.Join(parent, target)
		}
		if _, err := os.Stat(target); err == nil {
			return target
		}
		path = target
	}
	return ""
}

func isSame(a, b string) bool {
	one, errOne := os.Stat(a)
	two, errTwo := os.Stat(b)
	return errOne == nil && errTwo == nil && os.SameFile(one, two)
}

// belongsToRoot reports whether the user gets the directory only at the start.
func belongsToRoot(dir string) bool {
	var st unix.Stat_t
	return unix.Stat(dir, &st) == nil && st.Uid == 0
}

// endsWithStart reports whether err is a refusal that ends when the user gets root's files in dir. An
// owner or a group of root at the top says that this is due (see package grant).
func endsWithStart(err error, dir string) bool {
	return errors.Is(err, fs.ErrPermission) && slices.ContainsFunc(append([]string{"."}, replica.DataEntries()...), func(name string) bool {
		var st unix.Stat_t
		return unix.Stat(filepath.Join(dir, name), &st) == nil && (st.Uid == 0 || st.Gid == 0 && name == ".")
	})
}
