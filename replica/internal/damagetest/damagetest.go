// Package damagetest damages files in the ways that a failing disk, fsck or an admin's mistake can.
// It is for tests only.
//
// Floor 1.
package damagetest

import (
	"bytes"
	"errors"
	"path"
	"testing"

	"trinas/replica/disk"
)

// Kind is one way to damage a file.
type Kind string

const (
	Remove      Kind = "remove"
	Truncate    Kind = "truncate"
	Flip        Kind = "flip"         // one bit in the first block
	Zero        Kind = "zero"         // the first block
	OlderInside Kind = "older-inside" // an older copy is written into the file
	OlderRename Kind = "older-rename" // an older copy is renamed over the file
)

// Kinds returns all kinds of damage.
func Kinds() []Kind { return []Kind{Remove, Truncate, Flip, Zero, OlderInside, OlderRename} }

// Read returns a file's content.
func Read(t testing.TB, fsys disk.FS, name string) []byte {
	t.Helper()
	b, err := disk.ReadFile(fsys, name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Apply durably damages a file. older is the older copy, for the kinds that need one.
func (k Kind) Apply(t testing.TB, fsys disk.FS, name string, older []byte) {
	t.Helper()
	b := Read(t, fsys, name)
	var err error
	switch k {
	case Remove:
		err = fsys.Remove(name)
	case Truncate:
		err = overwrite(fsys, name, b[:len(b)/2])
	case Flip:
		b[min(len(b)/2, 60)] ^= 1
		err = overwrite(fsys, name, b)
	case Zero:
		clear(b[:min(len(b), disk.BlockBytes)])
		err = overwrite(fsys, name, b)
	case OlderInside:
		if bytes.Equal(b, older) {
			t.Fatalf("%s has not changed since its older copy", name)
		}
		err = overwrite(fsys, name, older)
	case OlderRename:
		err = disk.ReplaceFile(fsys, name, older)
	}
	if err := errors.Join(err, fsys.SyncDir(path.Dir(name))); err != nil {
		t.Fatal(err)
	}
}

func overwrite(fsys disk.FS, name string, content []byte) error {
	file, err := fsys.Open(name, disk.ReadWrite)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(content, 0)
	return errors.Join(err, file.Truncate(int64(len(content))), file.Sync(), file.Close())
}
