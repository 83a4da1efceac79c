package localfile

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

var errExists = errors.New("it exists already: choose another name, or add --replace")

// pendingFile is a new file that gets its name only when it is complete. Until then it has no name
// at all, so even kill -9 leaves nothing. On file systems without O_TMPFILE, such as NFS, it has a
// hidden name instead.
type pendingFile struct {
	*os.File
	path    string
	replace bool
	hidden  string // the path of its temporary name; "" while it has none
}

func newPendingFile(path string, replace bool) (*pendingFile, error) {
	if _, err := os.Lstat(path); err == nil && !replace {
		return nil, errExists
	}
	p := &pendingFile{path: path, replace: replace}
	var err error
	if p.File, err = os.OpenFile(p.dir(), os.O_WRONLY|unix.O_TMPFILE, 0o600); err != nil {
		p.hidden = p.hiddenName()
		p.File, err = os.OpenFile(p.hidden, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errors.New("its directory does not exist: create it first")
	}
	if err != nil {
		return nil, err
	}
	return p, nil
}

// dir does not clean the path, because ".." after a symbolic link is not lexical.
func (p *pendingFile) dir() string {
	dir, _ := filepath.Split(p.path)
	return dir + "."
}

func (p *pendingFile) hiddenName() string {
	return fmt.Sprintf("%s/.trinas-export-%016x.partial", p.dir(), rand.Uint64())
}

// publish returns the file its name, durably. The caller has synced the data.
func (p *pendingFile) publish() error {
	if err := p.name(); errors.Is(err, fs.ErrExist) {
		return errExists
	} else if err != nil {
		return err
	}
	dir, err := os.Open(p.dir())
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := dir.Sync(); !errors.Is(err, unix.EINVAL) { // some file systems cannot sync directories
		return err
	}
	return nil
}

func (p *pendingFile) name() error {
	if p.hidden == "" {
		link := func(to string) error {
			return unix.Linkat(unix.AT_FDCWD, fmt.Sprintf("/proc/self/fd/%d", p.Fd()), unix.AT_FDCWD, to, unix.AT_SYMLINK_FOLLOW)
		}
		if !p.replace {
			return link(p.path)
		}
		p.hidden = p.hiddenName()
		if err := link(p.hidden); err != nil {
			return err
		}
	}
	if p.replace {
		return os.Rename(p.hidden, p.path)
	}
	err := unix.Renameat2(unix.AT_FDCWD, p.hidden, unix.AT_FDCWD, p.path, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) { // NFS lacks the flag
		return os.Link(p.hidden, p.path)
	}
	return err
}

func (p *pendingFile) close() {
	p.Close() // it is either synced or discarded
	if p.hidden != "" {
		os.Remove(p.hidden) // it is gone already after a rename
	}
}
