package daemon

import (
	"fmt"
	"io/fs"
	"sync/atomic"

	"trinas/replica/disk"
)

// revocable is the data directory or a pool as one run sees it. An abandoned run continues when its disk answers
// at last, and another disk may be mounted at the same path by then. So once revoked is set, the run
// can change nothing by a path.
type revocable struct {
	disk.FS
	revoked *atomic.Bool
}

func (r revocable) unlessRevoked(name string, do func(string) error) error {
	if r.revoked.Load() {
		return fmt.Errorf("%s: the agent has given this disk up: %w", r.Path(name), fs.ErrClosed)
	}
	return do(name)
}

func (r revocable) Open(name string, mode disk.Mode) (file disk.File, err error) {
	if mode == disk.ReadOnly { // the run still has to tell a bad sector from a dead disk
		return r.FS.Open(name, mode)
	}
	err = r.unlessRevoked(name, func(name string) (err error) {
		file, err = r.FS.Open(name, mode)
		return err
	})
	return file, err
}

func (r revocable) Rename(from, to string) error {
	return r.unlessRevoked(from, func(from string) error { return r.FS.Rename(from, to) })
}

func (r revocable) MkdirAll(dir string) error   { return r.unlessRevoked(dir, r.FS.MkdirAll) }
func (r revocable) Remove(name string) error    { return r.unlessRevoked(name, r.FS.Remove) }
func (r revocable) RemoveAll(name string) error { return r.unlessRevoked(name, r.FS.RemoveAll) }
func (r revocable) Sub(dir string) disk.FS      { return revocable{r.FS.Sub(dir), r.revoked} }
