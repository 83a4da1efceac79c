package disk

import (
	"errors"
	"syscall"
	"time"
)

// IsNoSpace reports whether err means that a disk or this process's quota is full. The disk itself works.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// NoDescriptor reports whether err means that this process or the machine has reached its limit of open
// files.
func NoDescriptor(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// descriptorRetry is the longest time between two attempts to get a descriptor.
const descriptorRetry = 100 * time.Millisecond

// RetryOnEMFILE wraps fsys so that an operation waits for a descriptor instead of failing (NoDescriptor). It
// calls release, which should close files that can be opened again. Once stop is closed, the operation
// returns the error.
func RetryOnEMFILE(fsys FS, release func(), stop <-chan struct{}) FS {
	return retryingFS{FS: fsys, release: release, stop: stop}
}

type retryingFS struct {
	FS
	release func()
	stop    <-chan struct{}
}

func (d retryingFS) await(do func() error) error {
	for wait := time.Millisecond; ; wait = min(2*wait, descriptorRetry) {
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

func (d retryingFS) Open(name string, mode Mode) (f File, err error) {
	err = d.await(func() error {
		f, err = d.FS.Open(name, mode)
		return err
	})
	return f, err
}

func (d retryingFS) List(dir string) (names []string, err error) {
	err = d.await(func() error {
		names, err = d.FS.List(dir)
		return err
	})
	return names, err
}

func (d retryingFS) RemoveAll(name string) error {
	return d.await(func() error { return d.FS.RemoveAll(name) })
}

func (d retryingFS) SyncDir(dir string) error {
	return d.await(func() error { return d.FS.SyncDir(dir) })
}

func (d retryingFS) Sub(dir string) FS {
	d.FS = d.FS.Sub(dir)
	return d
}
