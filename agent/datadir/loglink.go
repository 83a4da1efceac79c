package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// LookForLog returns *Missing if the subdirectory logDir of dir stands for a device that is not there. A
// new log would otherwise be created on the disk below.
func LookForLog(dir, logDir string) error {
	path := filepath.Join(dir, logDir)
	if missing, ok := errors.AsType[*Missing](LookForDisk(path)); ok {
		return &Missing{dir, "for its log, " + missing.Cause, missing.Do}
	}
	if link, err := os.Readlink(path); err == nil {
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return &Missing{dir, fmt.Sprintf("%s is a symbolic link to %s, which does not exist", path, link), "mount the log device, and create that directory on it"}
		}
	}
	return nil
}

// CheckLogLink returns an error if logDir is a link out of dir that the agent's sandbox will not follow.
// It writes nothing, so it also works before the sandbox has been given dir.
func CheckLogLink(dir, logDir string) error {
	path := filepath.Join(dir, logDir)
	if ungrantedLink(path) == "" || strings.HasPrefix(target(path), target(dir)+"/") {
		return nil
	}
	return explainLink(path, unix.Faccessat(unix.AT_FDCWD, path, unix.W_OK, unix.AT_EACCESS))
}

// ungrantedLink returns the text of a symbolic link that the agent's sandbox does not follow, or "". The
// agent could have made or moved such a link itself (package grant).
func ungrantedLink(path string) string {
	var st unix.Stat_t
	link, err := os.Readlink(path)
	if err != nil || unix.Lstat(path, &st) != nil || filepath.IsAbs(link) && st.Uid == 0 {
		return ""
	}
	return link
}

// explainLink adds the cause to a refused write in path, if that is such a link.
func explainLink(path string, err error) error {
	link := ungrantedLink(path)
	if link == "" || !errors.Is(err, unix.EROFS) && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fmt.Errorf("%w: %s is a symbolic link to %s, and the agent gets access only through an absolute link that belongs to root: "+
		"if that directory is meant for the log alone, run ln -sfn %s %[2]s as root", err, path, link, target(path))
}
