package object

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/internal/datahash"
	"trinas/replica/volume/internal/extent"
)

// This file reads objects back for a verification. It locks no change out and repairs nothing, so what it
// finds is only a doubt: the block may have been written meanwhile.

// scanWindow is the number of extents whose checksums are read from the disk at once.
const scanWindow = ReadPieceBytes / PageBytes

// Scanner reads the extents of one object, in ascending order. It opens the object and its checksums by
// name and bypasses the page cache, so it finds what the next start would find.
type Scanner struct {
	store *Store
	id    ID
	last  uint32                // the last extent that will be read
	pace  func(bytes int) error // is called before each read of data
	file  disk.File             // nil: not opened yet
	piece []byte                // aligned

	// The stored checksums of the extents from first on. intact is false if their file is damaged as a whole.
	window []byte
	first  uint32
	intact bool
}

// NewScanner returns a scanner for the extents of an object up to last. buf is aligned, and has at least
// ReadPieceBytes. The caller must call Close.
func (s *Store) NewScanner(id ID, last uint32, buf []byte, pace func(bytes int) error) *Scanner {
	return &Scanner{store: s, id: id, last: last, pace: pace, piece: buf[:ReadPieceBytes]}
}

// Close closes the object.
func (sc *Scanner) Close() {
	if sc.file != nil {
		_ = sc.file.Close() // it was only read
	}
}

// Scanned is the result for one extent.
type Scanned struct {
	Doubtful     extent.Bitmap // the blocks that are missing or unreadable, or match no checksum
	SumsDoubtful bool          // the checksums on the disk are not those in use
	HasCRC       bool          // a block has passed only by its CRC
	DiskError    error         // why the object could not be read at all

	// Of the blocks that were read. found has the checksums that passed, and wanted those of the kind in use.
	hashes              [extent.Blocks]uint64
	crcs, found, wanted [extent.Blocks]uint32
}

// Digest returns a digest of the blocks' bytes.
func (r *Scanned) Digest() uint64 {
	b := make([]byte, 0, 8*extent.Blocks)
	for _, hash := range r.hashes {
		b = binary.LittleEndian.AppendUint64(b, hash)
	}
	return datahash.XXH3(b)
}

// NeedsConversion reports whether a block has passed by a checksum of the other kind.
func (r *Scanned) NeedsConversion() bool { return r.found != r.wanted }

// Scan reads the blocks r.Doubtful of an extent, and removes those that pass. With again, it reads the
// checksums again too. The error is that of pace, or a failure of the checksum file.
func (sc *Scanner) Scan(num uint32, r *Scanned, again bool) error {
	o, err := sc.store.Acquire(sc.id, false)
	if r.DiskError = unlessMissing(err); err != nil {
		return nil
	}
	defer sc.store.Release(o)
	if again {
		if _, err := o.File.Sum(int64(num) * extent.Bytes); err != nil { // loads them, which deals with a damaged file
			return err
		}
	}
	if again || sc.window == nil || num >= sc.first+uint32(len(sc.window)/PageBytes) {
		sc.readWindow(o.File, num)
	}
	read, err := sc.readBlocks(num, r)
	if err != nil {
		return err
	}
	sums, agree := o.File.sumsInUse(num, sc.window[(num-sc.first)*PageBytes:][:PageBytes])
	r.SumsDoubtful = !agree || !sc.intact
	r.judge(read, &sums, sc.store.UsesXXH3())
	return nil
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// readBlocks reads one run of blocks at a time. A read across holes would queue many seeks at once, and
// guests would wait for all of them.
func (sc *Scanner) readBlocks(num uint32, r *Scanned) (read extent.Bitmap, err error) {
	for n := r.Doubtful.Seek(0, true); n < extent.Blocks; n = r.Doubtful.Seek(n, true) {
		end := min(r.Doubtful.Seek(n, false), n+ReadPieceBytes/disk.BlockBytes)
		p := sc.piece[:(end-n)*disk.BlockBytes]
		if err := sc.pace(len(p)); err != nil {
			return read, err
		}
		got, err := sc.read(p, int64(num)*extent.Bytes+int64(n)*disk.BlockBytes)
		if err != nil && !errors.Is(err, io.EOF) {
			r.DiskError = unlessMissing(err)
			return read, nil
		}
		clear(p[got:])
		for i := range uint(extent.BlocksOf(uint64(got))) {
			read.Add(n + i)
			r.hashes[n+i], r.crcs[n+i] = datahash.XXH3(BlockOf(p, i)), CRCOf(BlockOf(p, i))
		}
		n = end
	}
	return read, nil
}

func (sc *Scanner) read(p []byte, off int64) (got int, err error) {
	if sc.file == nil {
		file, err := sc.store.fs.Open(Path(sc.id), disk.ReadOnly)
		if err != nil {
			return 0, err
		}
		sc.file = file
	}
	return sc.store.sums.readAround(sc.id, p, off, sc.file.ReadStored, sc.file.ReadStored)
}

// judge compares what was read with the checksums.
func (r *Scanned) judge(read extent.Bitmap, sums *[extent.Blocks]uint32, useXXH3 bool) {
	for n := read.Seek(0, true); n < extent.Blocks; n = read.Seek(n+1, true) {
		hash, crc := shortHash(r.hashes[n]), r.crcs[n]
		if sums[n] != hash && sums[n] != crc {
			continue
		}
		r.Doubtful.Assign(n, n+1, false)
		r.HasCRC = r.HasCRC || sums[n] != hash
		if r.found[n], r.wanted[n] = sums[n], crc; useXXH3 {
			r.wanted[n] = hash
		}
	}
}

// readWindow reads the stored checksums from an extent on. They stay out of the cache of checksums, which
// belongs to the guests.
func (sc *Scanner) readWindow(f *File, num uint32) {
	sc.first = num - num%pagesPerBlock
	pages := min(scanWindow, max(sc.last, num)+1-sc.first)
	sc.window = disk.AlignedBytes(int(extent.BlocksOf(uint64(pages)*PageBytes)) * disk.BlockBytes)
	sc.intact = !f.own.Load() || f.readStoredSums(sc.window, int64(sc.first)*PageBytes)
}

// readStoredSums reads from the checksum file by its name, and reports whether that file is in order.
func (f *File) readStoredSums(p []byte, off int64) (intact bool) {
	if f.scanFailed.Load() {
		return false
	}
	f.io.RLock() // waits for the pages that are being saved
	open, leastBytes := f.file.Load(), f.sumsBytes
	f.io.RUnlock()
	file, err := f.of.fs.Open(open.Name(), disk.ReadOnly)
	if err != nil {
		return false
	}
	defer file.Close()
	if _, err := file.ReadStored(p, off); err != nil && !errors.Is(err, io.EOF) {
		f.scanFailed.Store(disk.IsUnreadable(err))
		return false
	}
	info, err := file.Stat()
	lost, lostErr := open.HasLostName()
	return err == nil && info.SizeBytes >= leastBytes && lostErr == nil && !lost
}

// sumsInUse returns an extent's checksums: the stored ones, or newer ones from memory. agree is false if
// memory has others that count as saved.
func (f *File) sumsInUse(num uint32, stored []byte) (sums [extent.Blocks]uint32, agree bool) {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	if !f.own.Load() {
		if num == 0 {
			copy(sums[:], f.of.small[f.id])
		}
		return sums, true
	}
	p, agree := f.pages[num], true
	for n := range uint(extent.Blocks) {
		if sums[n] = binary.LittleEndian.Uint32(stored[n*SumBytes:]); p != nil && (p.loaded || p.set.Has(n)) {
			sums[n], agree = p.sums[n], agree && (p.dirty || sums[n] == p.sums[n])
		}
	}
	return sums, agree
}

// Convert gives the blocks that have passed in a scan checksums of the kind in use. It skips those whose
// checksums have changed since. The caller must keep changes out.
func (s *Store) Convert(id ID, e *extent.Extent, r *Scanned) error {
	return s.Change(id, e.Offset(), 0, false, func(f *File) error {
		return errors.Join(f.use(e.Num, func(sums *[extent.Blocks]uint32) bool {
			for n, found := range r.found {
				if sums[n] == found {
					sums[n] = r.wanted[n]
				}
			}
			return true
		}), f.of.bound())
	})
}

// LoadSums reads an extent's checksums into memory, for Convert or CachedSums. It ignores errors,
// because the next use of the checksums repeats the read.
func (s *Store) LoadSums(id ID, e *extent.Extent) {
	if o := s.acquireOpen(id); o != nil {
		_, _ = o.File.Sum(int64(e.Offset()))
		s.Release(o)
	}
}

// CachedSums returns the checksums of an extent's allocated blocks, without any I/O. ok is false unless
// all of them are known and in memory. The caller must keep changes out.
func (s *Store) CachedSums(id ID, e *extent.Extent) (encoded []byte, ok bool) {
	o := s.acquireOpen(id)
	if o == nil {
		return nil, false
	}
	defer s.Release(o)
	var unknown [PageBytes]byte
	sums, _ := o.File.sumsInUse(e.Num, unknown[:])
	for n := e.Bits.Seek(0, true); n < extent.Blocks; n = e.Bits.Seek(n+1, true) {
		if sums[n] == 0 {
			return nil, false
		}
		encoded = binary.LittleEndian.AppendUint32(encoded, sums[n])
	}
	return encoded, true
}
