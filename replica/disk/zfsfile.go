package disk

import (
	"math"
	"slices"
	"sort"
	"sync"
)

// ZFS can lose synced data in a power cut after these steps on one range of a file:
//
//	write, punch or truncate, write again, sync
//
// Its intent log stores large writes as pointers to whole records, and resolves those only at the sync.
// The first write then gets the final data, and the second gets none (TX_WRITE2 in zfs_get_data). So the
// replay writes the data, frees it, and skips the second write. The first write may have been to any
// part of the same record.
//
// The rule that prevents this: a range that was freed is written only after a sync. Freeing costs no sync,
// and one sync covers all ranges.

// maxFreedRanges bounds the ranges that a zfsFile keeps apart. Beyond it, the whole file counts as freed.
const maxFreedRanges = 4096

// zfsFile is a writable file on ZFS that follows the rule.
type zfsFile struct {
	File

	mu    sync.Mutex   // guards below; not held across I/O
	freed []freedRange // not covered by a sync yet; in order, and without overlaps
	frees uint64       // counts up
}

type freedRange struct {
	span
	number uint64 // of the newest free within it
}

// span is the bytes [off, end) of a file.
type span struct{ off, end int64 }

// newZFSFile wraps a file that has just been opened. Unless that has created it, any part of it may have
// been freed through another descriptor, or by a process that was killed.
func newZFSFile(file File, created bool) *zfsFile {
	f := &zfsFile{File: file}
	if !created {
		f.noteFreed(span{0, math.MaxInt64})
	}
	return f
}

// unwrap returns the file below a zfsFile, and any other file as it is.
func unwrap(file File) File {
	if f, ok := file.(*zfsFile); ok {
		return f.File
	}
	return file
}

func (f *zfsFile) Prefetch(off, length int64) {
	if p, can := f.File.(Prefetcher); can {
		p.Prefetch(off, length)
	}
}

func (f *zfsFile) PunchHole(off, length int64) error {
	freed := span{off, off + length}
	if info, err := f.Stat(); err != nil || off == info.SizeBytes {
		freed.end = math.MaxInt64 // ZFS logs it as a truncation
	}
	defer f.noteFreed(freed) // also after an error, because a part may be freed
	return f.File.PunchHole(off, length)
}

// Truncate counts as a free even if the file grows. The replay of an earlier write can extend the file
// to the end of its record, and that of the truncation then shortens it.
func (f *zfsFile) Truncate(sizeBytes int64) error {
	if info, err := f.Stat(); err != nil || info.SizeBytes > 0 {
		defer f.noteFreed(span{sizeBytes, math.MaxInt64})
	}
	return f.File.Truncate(sizeBytes)
}

func (f *zfsFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.syncIfFreed(off, int64(len(p))); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (f *zfsFile) WriteDirect(p []byte, off int64) error {
	if err := f.syncIfFreed(off, int64(len(p))); err != nil {
		return err
	}
	return f.File.WriteDirect(p, off)
}

func (f *zfsFile) WriteSync(p []byte, off int64) error {
	if err := f.syncIfFreed(off, int64(len(p))); err != nil {
		return err
	}
	return f.File.WriteSync(p, off)
}

// Sync covers only the frees that have ended before it begins.
func (f *zfsFile) Sync() error {
	f.mu.Lock()
	covered := f.frees
	f.mu.Unlock()
	if err := f.File.Sync(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.freed = slices.DeleteFunc(f.freed, func(r freedRange) bool { return r.number <= covered })
	return nil
}

// syncIfFreed precedes each write. Preallocate does without it, because it writes only zeros.
func (f *zfsFile) syncIfFreed(off, length int64) error {
	f.mu.Lock()
	first, end := f.overlapping(span{off, off + length})
	f.mu.Unlock()
	if first < end {
		return f.Sync()
	}
	return nil
}

func (f *zfsFile) noteFreed(s span) {
	if s.end <= s.off {
		return // the call was refused
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.freed) == maxFreedRanges {
		s = span{0, math.MaxInt64}
	}
	first, end := f.overlapping(span{s.off - 1, s.end}) // the steps of a large punch become one range
	if first < end {
		s = span{min(s.off, f.freed[first].off), max(s.end, f.freed[end-1].end)}
	}
	f.frees++
	f.freed = slices.Replace(f.freed, first, end, freedRange{s, f.frees})
}

// overlapping returns the indices [first, end) of the freed ranges that overlap s. The caller holds mu.
func (f *zfsFile) overlapping(s span) (first, end int) {
	first = sort.Search(len(f.freed), func(i int) bool { return f.freed[i].end > s.off })
	end = sort.Search(len(f.freed), func(i int) bool { return f.freed[i].off >= s.end })
	return first, end
}
