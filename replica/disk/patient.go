package disk

import (
	"errors"
	"syscall"
	"time"
)

// IsNoSpace reports whether err says that a disk, or what this process may take of it, is full. Nothing is wrong with the disk.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// NoDescriptor reports whether err says that this process, or the machine, has as many files open as it may.
func NoDescriptor(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// patience is how long a Patient waits at most between two tries.
const patience = 100 * time.Millisecond

// RetryOnEMFILE is fsys without the errors that NoDescriptor knows: whatever needs a descriptor calls release, which closes what can be
// opened again, and waits until there is one. Once stop is closed it gives the error.
func RetryOnEMFILE(fsys FS, release func(), stop <-chan struct{}) FS {
	return patientFS{FS: fsys, release: release, stop: stop}
}

type patientFS struct {
	FS
	release func()
	stop    <-chan struct{}
}

func (d patientFS) await(do func() error) error {
	for wait := time.Millisecond; ; wait = min(2*wait, patience) {
		err := do()
		if !NoDescriptor(err) {
			return err
		}
		d.release()
		select {
		case <-time.After(wait):
		case <-d.stop:
			return err
		}
	}
}

func (d patientFS) Open(name string, mode Mode) (f File, err error) {
	err = d.await(func() error {
		f, err = d.FS.Open(name, mode)
		return err
	})
	return f, err
}

func (d patientFS) List(dir string) (names []string, err error) {
	err = d.await(func() error {
		names, err = d.FS.List(dir)
		return err
	})
	return names, err
}

func (d patientFS) RemoveAll(name string) error {
	return d.await(func() error { return d.FS.RemoveAll(name) })
}

func (d patientFS) SyncDir(dir string) error {
	return d.await(func() error { return d.FS.SyncDir(dir) })
}

func (d patientFS) Sub(dir string) FS {
	d.FS = d.FS.Sub(dir)
	return d
}
