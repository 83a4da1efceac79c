package disk

import (
	"fmt"
	"io"
	"path"
)

// maxSmallFileBytes bounds the files that are read whole (identity, cluster state).
const maxSmallFileBytes = 16 << 20

// smallFileFS is an FS that implements ReadFile and ReplaceFile itself, to keep track of the files.
type smallFileFS interface {
	ReadFile(name string) ([]byte, error)
	ReplaceFile(name string, content []byte) error
}

// ReadFile reads a small file whole.
func ReadFile(fsys FS, name string) ([]byte, error) {
	if own, ok := fsys.(smallFileFS); ok {
		return own.ReadFile(name)
	}
	f, err := fsys.Open(name, ReadOnly)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.SizeBytes > maxSmallFileBytes {
		return nil, fmt.Errorf("%s has %d bytes, more than a file of its kind ever has", fsys.Path(name), info.SizeBytes)
	}
	b := make([]byte, info.SizeBytes)
	if _, err := f.ReadAt(b, 0); err != nil && err != io.EOF {
		return nil, err
	}
	return b, nil
}

// ballastTries limits how much of the ballast one file uses up, because ZFS frees space only seconds later.
const ballastTries = 2

// ReplaceFile durably and atomically replaces the content of name. On a full disk it releases ballast to get
// space. fsys must be the data directory.
func ReplaceFile(fsys FS, name string, content []byte) error {
	if own, ok := fsys.(smallFileFS); ok {
		return own.ReplaceFile(name, content)
	}
	err := replaceOnce(fsys, name, content)
	for try := 0; try < ballastTries && IsNoSpace(err) && ShrinkBallast(fsys); try++ {
		err = replaceOnce(fsys, name, content)
	}
	return err
}

func replaceOnce(fsys FS, name string, content []byte) error {
	dir := path.Dir(name)
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	next := name + ".new"
	f, err := fsys.Open(next, Create)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(0); err != nil {
		return err
	}
	if _, err := f.WriteAt(content, 0); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if err := fsys.Rename(next, name); err != nil {
		return err
	}
	if err := fsys.SyncDir(dir); err != nil || dir == "." {
		return err
	}
	return fsys.SyncDir(path.Dir(dir)) // dir itself may be new
}
