// Package datadir checks that a node's data directory is present, and locks it. The lock admits one
// agent at a time, and never an agent together with a rescue.
//
// It must never change anything inside the directory, so that a rescue can hold the lock on a disk
// that is mounted read-only.
//
// Floor 1.
package datadir

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// ErrInUse: another process holds the data directory.
var ErrInUse = errors.New("in use by another process")

// Lock is a held lock. It ends with Release or with the process.
type Lock struct{ dir *os.File }

// Exclusive takes dir for the agent alone. ErrInUse when an agent or a rescue has it.
func Exclusive(dir string) (*Lock, error) { return lock(dir, syscall.LOCK_EX) }

// Shared takes dir for reading: other readers may hold it too. ErrInUse when an agent has it.
func Shared(dir string) (*Lock, error) { return lock(dir, syscall.LOCK_SH) }

// lock is flock(2) on the directory itself, which needs no file in it and no right to write.
func lock(dir string, how int) (*Lock, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	err = syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
	if err == nil {
		return &Lock{dir: f}, nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fmt.Errorf("data directory %s: %w", dir, ErrInUse)
	}
	return nil, fmt.Errorf("lock data directory %s: %w", dir, err)
}

// Release unlocks the directory. It may be called twice.
func (l *Lock) Release() error {
	if l.dir == nil {
		return nil
	}
	// Closing is not enough: a child process shares the lock between its fork and its exec.
	err := errors.Join(syscall.Flock(int(l.dir.Fd()), syscall.LOCK_UN), l.dir.Close())
	l.dir = nil
	return err
}

// Covered reports whether the directory at dir is another one by now: a disk was mounted over the one that is held.
func (l *Lock) Covered(dir string) bool {
	held, heldErr := l.dir.Stat()
	now, err := os.Stat(dir)
	return heldErr == nil && err == nil && !os.SameFile(held, now)
}
