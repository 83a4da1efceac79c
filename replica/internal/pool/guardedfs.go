package pool

import (
	"errors"

	"trinas/replica/disk"
)

// guardedFS passes every call of a disk.FS through a guard.
type guardedFS struct {
	guard *guard
	fs    disk.FS
}

func (d guardedFS) Path(name string) string { return d.fs.Path(name) }
func (d guardedFS) Sub(dir string) disk.FS  { return guardedFS{d.guard, d.fs.Sub(dir)} }

func (d guardedFS) Open(name string, mode disk.Mode) (disk.File, error) {
	f, err := call(d.guard, func() (disk.File, error) { return d.fs.Open(name, mode) }, func(f disk.File) { f.Close() })
	if err != nil {
		return nil, err
	}
	return guardedFile{d.guard, f}, nil
}

func (d guardedFS) Stat(name string) (disk.Info, error) {
	return call(d.guard, func() (disk.Info, error) { return d.fs.Stat(name) }, nil)
}

func (d guardedFS) List(dir string) ([]string, error) {
	return call(d.guard, func() ([]string, error) { return d.fs.List(dir) }, nil)
}

func (d guardedFS) Space() (disk.Space, error) { return call(d.guard, d.fs.Space, nil) }

func (d guardedFS) MkdirAll(dir string) error {
	return d.guard.run(func() error { return d.fs.MkdirAll(dir) })
}

func (d guardedFS) Rename(from, to string) error {
	return d.guard.run(func() error { return d.fs.Rename(from, to) })
}

func (d guardedFS) Remove(name string) error {
	return d.guard.run(func() error { return d.fs.Remove(name) })
}

func (d guardedFS) RemoveAll(name string) error {
	return d.guard.run(func() error { return d.fs.RemoveAll(name) })
}

func (d guardedFS) SyncDir(dir string) error {
	return d.guard.run(func() error { return d.fs.SyncDir(dir) })
}

// guardedFile passes every call of a disk.File through a guard.
type guardedFile struct {
	guard *guard
	file  disk.File
}

// read calls a method that fills a buffer, and copies the result to p.
func (f guardedFile) read(method func([]byte, int64) (int, error), p []byte, off int64) (n int, err error) {
	f.guard.withBuffer(len(p), func(b []byte) {
		n, err = call(f.guard, func() (int, error) { return method(b, off) }, nil)
		copy(p, b[:n])
	})
	return n, err
}

// write calls do with a copy of p.
func (f guardedFile) write(p []byte, do func([]byte) (int, error)) (n int, err error) {
	f.guard.withBuffer(len(p), func(b []byte) {
		copy(b, p)
		n, err = call(f.guard, func() (int, error) { return do(b) }, nil)
	})
	return n, err
}

func (f guardedFile) ReadAt(p []byte, off int64) (int, error) { return f.read(f.file.ReadAt, p, off) }

func (f guardedFile) ReadStored(p []byte, off int64) (int, error) {
	return f.read(f.file.ReadStored, p, off)
}

func (f guardedFile) WriteAt(p []byte, off int64) (int, error) {
	return f.write(p, func(b []byte) (int, error) { return f.file.WriteAt(b, off) })
}

func (f guardedFile) WriteDirect(p []byte, off int64) error {
	_, err := f.write(p, func(b []byte) (int, error) { return 0, f.file.WriteDirect(b, off) })
	return err
}

func (f guardedFile) WriteSync(p []byte, off int64) error {
	_, err := f.write(p, func(b []byte) (int, error) { return 0, f.file.WriteSync(b, off) })
	return err
}

func (f guardedFile) Truncate(sizeBytes int64) error {
	return f.guard.run(func() error { return f.file.Truncate(sizeBytes) })
}

func (f guardedFile) PunchHole(off, length int64) error {
	return f.guard.run(func() error { return f.file.PunchHole(off, length) })
}

func (f guardedFile) Preallocate(sizeBytes int64) error {
	return f.guard.run(func() error { return f.file.Preallocate(sizeBytes) })
}

func (f guardedFile) StartWriteback(off, length int64) error {
	return f.guard.run(func() error { return f.file.StartWriteback(off, length) })
}

func (f guardedFile) AwaitWriteback(off, length int64, drop bool) {
	_ = f.guard.run(func() error { // the next Sync reports a failure
		f.file.AwaitWriteback(off, length, drop)
		return nil
	})
}

func (f guardedFile) DropCached() error        { return f.guard.run(f.file.DropCached) }
func (f guardedFile) Sync() error              { return f.guard.run(f.file.Sync) }
func (f guardedFile) Stat() (disk.Info, error) { return call(f.guard, f.file.Stat, nil) }

func (f guardedFile) Prefetch(off, length int64) {
	if p, can := f.file.(disk.Prefetcher); can {
		_ = f.guard.run(func() error { // it is only a hint
			p.Prefetch(off, length)
			return nil
		})
	}
}

func (f guardedFile) CloneRange(source disk.File, off, length int64) error {
	cloner, can := f.file.(disk.Cloner)
	from, ours := source.(guardedFile)
	if !can || !ours {
		return errors.ErrUnsupported
	}
	return f.guard.run(func() error { return cloner.CloneRange(from.file, off, length) })
}

// Close closes the file even if the guard has failed, so that its disk can be unmounted. It does not wait
// for that then.
func (f guardedFile) Close() error {
	closed := make(chan error, 1)
	f.guard.inFlight.Add(1)
	go func() {
		defer f.guard.inFlight.Add(-1)
		closed <- f.file.Close()
	}()
	select {
	case err := <-closed:
		return err
	case <-f.guard.ctx.Done():
		return nil
	}
}
