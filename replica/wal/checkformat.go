package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"trinas/replica/disk"
)

// checkedSegments covers the spare segments and the last ones that were written.
const checkedSegments = 16

// CheckFormat reads the first frame header of the newest segments in dir. It returns ErrNewerFormat for
// one that this version does not know, and fs.ErrPermission for one that may not be read. The log may be
// open in another process.
func CheckFormat(fsys disk.FS, dir string) error {
	names, err := fsys.List(dir)
	names = slices.DeleteFunc(names, func(name string) bool { _, ok := segmentNumber(name); return !ok })
	slices.Sort(names)
	for _, name := range names[max(0, len(names)-checkedSegments):] {
		if err := checkSegmentFormat(fsys, dir+"/"+name); errors.Is(err, ErrNewerFormat) || errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return err
}

func checkSegmentFormat(fsys disk.FS, name string) error {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return err
	}
	defer file.Close()
	b := make([]byte, headerBytes)
	if err := readFull(file, b, 0); err != nil {
		return err
	}
	if _, err := decodeHeader(b, disk.BlockBytes); errors.Is(err, ErrNewerFormat) {
		return fmt.Errorf("%s: %w", fsys.Path(name), err)
	}
	return nil
}
