package diskhealth

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"trinas/replica/disk"
)

// Open files stay on the file system on which they were opened, but a name leads to whatever is mounted now. A
// node that used both would split its data between two disks.

// Pin remembers which directory a path has led to.
type Pin struct {
	root   disk.FS
	opened disk.Info
	lost   atomic.Pointer[LostError]
}

// LostError means that a pinned directory cannot be reached by its path. It wraps no fs.ErrNotExist, which would
// be mistaken for a missing file.
type LostError struct {
	Path    string
	Covered bool  // another directory is there
	cause   error // nil if it is covered or missing
}

func (e *LostError) Error() string {
	switch {
	case e.cause != nil:
		return e.cause.Error()
	case e.Covered:
		return fmt.Sprintf("%s is no longer the directory that was opened, so a disk was probably mounted or unmounted there", e.Path)
	}
	return fmt.Sprintf("%s is missing, so its disk is probably not mounted", e.Path)
}

func (e *LostError) Unwrap() error { return e.cause }

// NewPin pins the directory that root leads to now. The error is a *LostError.
func NewPin(root disk.FS) (*Pin, error) {
	opened, lost := statRoot(root)
	if lost != nil {
		return nil, lost
	}
	return &Pin{root: root, opened: opened}, nil
}

func statRoot(root disk.FS) (disk.Info, *LostError) {
	info, err := root.Stat(".")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return info, &LostError{Path: root.Path(".")}
	case err != nil:
		return info, &LostError{Path: root.Path("."), cause: err}
	}
	return info, nil
}

// Is reports whether dir is the pinned directory.
func (p *Pin) Is(dir disk.FS) bool {
	now, lost := statRoot(dir)
	return lost == nil && p.matches(now)
}

func (p *Pin) matches(i disk.Info) bool {
	return i.Device == p.opened.Device && i.Inode == p.opened.Inode
}

// Check returns a *LostError unless the path still leads to the pinned directory. Once it has led elsewhere, that
// error stays.
func (p *Pin) Check() error {
	if lost := p.lost.Load(); lost != nil {
		return lost
	}
	now, lost := statRoot(p.root)
	switch {
	case lost == nil && p.matches(now):
		return nil
	case lost == nil:
		lost = &LostError{Path: p.root.Path("."), Covered: true}
	case lost.cause != nil:
		return lost
	}
	p.lost.Store(lost)
	return lost
}

// FS returns the pinned directory. Each call that looks up a name is checked before, and again before its
// result counts.
func (p *Pin) FS() disk.FS { return pinnedFS{p.root, p} }

type pinnedFS struct {
	disk.FS
	pin *Pin
}

func (d pinnedFS) checked(do func() error) error {
	if err := d.pin.Check(); err != nil {
		return err
	}
	err := do()
	if lost := d.pin.Check(); lost != nil {
		return lost
	}
	return err
}

func (d pinnedFS) Sub(dir string) disk.FS { return pinnedFS{d.FS.Sub(dir), d.pin} }

func (d pinnedFS) Open(name string, mode disk.Mode) (disk.File, error) {
	var opened disk.File
	err := d.checked(func() error {
		f, err := d.FS.Open(name, mode)
		if err == nil {
			opened = f
		}
		return err
	})
	if err != nil && opened != nil {
		opened.Close()
		opened = nil
	}
	return opened, err
}

func (d pinnedFS) Stat(name string) (info disk.Info, err error) {
	err = d.checked(func() (err error) {
		info, err = d.FS.Stat(name)
		return err
	})
	return info, err
}

func (d pinnedFS) List(dir string) (names []string, err error) {
	err = d.checked(func() (err error) {
		names, err = d.FS.List(dir)
		return err
	})
	return names, err
}

func (d pinnedFS) MkdirAll(dir string) error {
	return d.checked(func() error { return d.FS.MkdirAll(dir) })
}

func (d pinnedFS) Rename(from, to string) error {
	return d.checked(func() error { return d.FS.Rename(from, to) })
}

func (d pinnedFS) Remove(name string) error {
	return d.checked(func() error { return d.FS.Remove(name) })
}

func (d pinnedFS) RemoveAll(name string) error {
	return d.checked(func() error { return d.FS.RemoveAll(name) })
}

func (d pinnedFS) SyncDir(dir string) error {
	return d.checked(func() error { return d.FS.SyncDir(dir) })
}
