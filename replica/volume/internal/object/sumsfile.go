package object

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"path"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/overflow"
)

// This file detects damage to a checksum file as a whole.
//
// An older copy of an object passes the older copy of its checksums. To reveal that, a checksum
// file never shrinks, and grows by one byte whenever it has changed. The additional bytes are a
// hole. Each checkpoint records the lengths of the files (sumssmall.go). A file that is shorter than
// it was has been removed, cut short or replaced by an older copy. None of its checksums count then.

// errSumsShort means that a checksum file is shorter than it was, and has to be discarded.
var errSumsShort = errors.New("the checksum file is shorter than it was")

// checkLength returns errSumsShort, or an error of the disk. Called with io held.
func (f *File) checkLength() error {
	file := f.file.Load()
	if file.HasOverflow() {
		return nil // the length on the disk is behind
	}
	size, err := file.Size()
	if err == nil && size < f.sumsBytes {
		return errSumsShort
	}
	return err
}

// discardIfShort empties the checksum file if it is shorter than it was, and makes the object
// suspect. Checksums that have not been saved yet stay. Called with io held for writing.
func (f *File) discardIfShort() error {
	if err := f.checkLength(); !errors.Is(err, errSumsShort) {
		return err
	}
	s, file := f.of, f.file.Load()
	if err := s.lost.record(f.id, 0); err != nil {
		return err
	}
	s.mu.Lock()
	for _, p := range f.pages {
		if !p.dirty {
			s.drop(p)
		}
	}
	s.mu.Unlock()
	// The old content must be gone before the length can vouch for it.
	if err := file.Truncate(0); err != nil {
		return err
	}
	if err := file.Sync(); err != nil && !errors.Is(err, overflow.ErrPending) {
		return err
	}
	return file.Truncate(f.sumsBytes)
}

// grow lengthens the checksum file if it has changed. Called with io held for writing.
func (f *File) grow() error {
	file := f.file.Load()
	if !f.sumsChanged || file.HasOverflow() { // such a file cannot be synced, and is saved again
		return nil
	}
	size, err := file.Size()
	if err != nil {
		return err
	}
	f.sumsBytes, f.sumsChanged = max(size, f.sumsBytes)+1, false
	return f.useSums(size, size+1, func() error { return file.Truncate(f.sumsBytes) })
}

// syncSums makes the checksums durable, and notes their file's length for the next checkpoint.
func (f *File) syncSums() error {
	if err := f.loadAndSave(); err != nil {
		return err
	}
	f.io.RLock()
	file, length := f.file.Load(), f.sumsBytes
	f.io.RUnlock()
	if err := file.Sync(); err != nil {
		return err
	}
	s := f.of
	s.mu.Lock()
	defer s.mu.Unlock()
	if known, exists := s.lengths[f.id]; exists { // else the object has been removed
		s.lengths[f.id] = max(known, length)
	}
	return nil
}

// ReadBackSums is File.readBack for an object that need not exist. It syncs what it has rewritten.
func (s *Store) ReadBackSums(id ID, num uint32) (rewritten bool, err error) {
	o, err := s.Acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer s.Release(o)
	if rewritten, err = o.File.readBack(num); rewritten {
		s.Wrote(o, 0, 0)
	}
	if err != nil || !rewritten {
		return rewritten, err
	}
	if err := s.fs.SyncDir(path.Dir(s.SumsPath(id))); err != nil && !disk.IsNoSpace(err) {
		return true, err
	}
	return true, s.SyncRepair(id)
}

// readBack compares an extent's checksums on the disk with those that this run uses, and rewrites
// them if the next start would find others. It reports whether it did.
func (f *File) readBack(num uint32) (rewritten bool, err error) {
	if !f.own.Load() {
		return false, nil
	}
	defer f.scanFailed.Store(false)
	f.io.Lock()
	if !f.file.Load().HasOverflow() {
		if rewritten, err = f.restoreName(); err == nil {
			err = f.discardIfShort()
		}
		rewritten = err == nil && f.markIfNotStored(num) || rewritten
	}
	f.io.Unlock()
	if err != nil || !rewritten {
		return false, err
	}
	return true, f.saveAll([]uint32{num})
}

// markIfNotStored makes a clean page dirty if the disk has other checksums, or cannot read them.
// Called with io held for writing.
func (f *File) markIfNotStored(num uint32) bool {
	if f.loadLocked(num) != nil {
		return false // the next use of the page reports the error
	}
	at := int64(num) * PageBytes
	raw := disk.AlignedBytes(disk.BlockBytes)
	_, err := f.file.Load().OnDisk().ReadStored(raw, at-at%disk.BlockBytes)
	differs := err != nil && !errors.Is(err, io.EOF)
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	p := f.pages[num]
	if p == nil || p.dirty {
		return false
	}
	for i, sum := range p.sums {
		differs = differs || sum != binary.LittleEndian.Uint32(raw[at%disk.BlockBytes+int64(i)*SumBytes:])
	}
	f.of.touch(p, differs)
	return differs
}

// restoreName copies the open checksum file back to its name, if it has been removed or replaced.
// Called with io held for writing.
func (f *File) restoreName() (restored bool, err error) {
	s, open := f.of, f.file.Load()
	if lost, err := open.HasLostName(); err != nil || !lost {
		return false, err
	}
	if err := f.discardIfShort(); err != nil {
		return false, err
	}
	if err := s.fs.Remove(open.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	next, _, err := s.overflow.Create(open.Name())
	if err != nil {
		return false, err
	}
	f.file.Store(next)
	f.replaced = append(f.replaced, open) // a sync may be using it
	f.sumsChanged = true
	buf := make([]byte, disk.BlockBytes)
	for off := int64(0); ; off += int64(len(buf)) {
		n, err := open.ReadAt(buf, off)
		if disk.IsUnreadable(err) && s.diskWorks() {
			n, err = copy(buf, f.sumsInMemory(uint32(off/PageBytes))), nil
		}
		if n > 0 && !IsZero(buf[:n]) {
			if _, err := next.WriteAt(buf[:n], off); err != nil {
				return false, err
			}
		}
		if errors.Is(err, io.EOF) {
			return true, f.grow()
		} else if err != nil {
			return false, err
		}
	}
}
