package object

import (
	"encoding/binary"
	"errors"
	"io"

	"trinas/replica/disk"
)

// This file handles an unreadable sector in a checksum file. Its block is written again, with the
// checksums that are in memory. The others are unknown from then on, which leaves up to 4 MiB of data
// unverified until another replica has confirmed it.

const pagesPerBlock = disk.BlockBytes / PageBytes

// useSums calls do, which reads or changes bytes [off, end) of the checksum file. If that fails, it
// rewrites the unreadable blocks there, and calls do again. Called with io held, if only for reading:
// concurrent readers write the same bytes.
func (f *File) useSums(off, end int64, do func() error) error {
	failure := do()
	if !disk.IsUnreadable(failure) || !f.of.diskWorks() {
		return failure
	}
	file, b := f.file.Load(), make([]byte, disk.BlockBytes)
	for at := off - off%disk.BlockBytes; at < end; at += disk.BlockBytes {
		_, err := file.ReadAt(b, at)
		if disk.IsUnreadable(err) {
			f.of.readFailed(err)
			_, err = file.WriteAt(f.sumsInMemory(uint32(at/PageBytes)), at)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	return do()
}

// readSums reads from the checksum file, as far as it goes. Called with io held.
func (f *File) readSums(p []byte, off int64) error {
	return f.useSums(off, off+int64(len(p)), func() error {
		if _, err := f.file.Load().ReadAt(p, off); !errors.Is(err, io.EOF) {
			return err
		}
		return nil
	})
}

// sumsInMemory encodes a block of the checksum file, which begins with the page of extent first.
func (f *File) sumsInMemory(first uint32) []byte {
	raw := make([]byte, disk.BlockBytes)
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	for i := range uint32(pagesPerBlock) {
		if p := f.pages[first+i]; p != nil {
			for n, sum := range p.sums {
				binary.LittleEndian.PutUint32(raw[i*PageBytes+uint32(n)*SumBytes:], sum)
			}
		}
	}
	return raw
}
