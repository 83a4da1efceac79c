// Package disk is the replica's only interface to a node's disk. It provides two file systems for
// the packages above it: the real one (OS), and an in-memory one (Mem) that can simulate crashes,
// errors and slow I/O. It must never hide an error, and never report success for a sync that did
// not happen.
//
// Floor 0.
package disk

import "io"

// BlockBytes is the unit of durability that the code above relies on: a disk may tear a write
// between blocks of this size, never inside one, and a write never damages a neighbouring block.
// Log frames and zero detection are aligned to it.
const BlockBytes = 4096

// Mode says how Open opens a file.
type Mode int

const (
	ReadOnly  Mode = iota // the file must exist
	ReadWrite             // the file must exist
	Create                // read and write; an empty file is created if none exists
)

// Info describes one file or directory.
type Info struct {
	SizeBytes      int64
	AllocatedBytes int64 // the space that it occupies on the disk, without holes
	Dir            bool
	Inode          uint64 // tells apart files that exist at the same time; 0: unknown
	// Device tells apart the file systems that are mounted at the same time, even if one is an exact copy of the
	// other. Only FS.Stat has to set it.
	Device uint64
}

// Space describes the file system under an FS.
type Space struct {
	TotalBytes, FreeBytes uint64 // FreeBytes is what this process may still use
	TotalFiles, FreeFiles uint64 // inodes; both are math.MaxUint64 if there is no limit
	CopyOnWrite           bool   // an overwrite may need free space too
	Device                uint64 // tells file systems apart
	RecordBytes           uint64 // ZFS reads a record of this size to write a part of it; 0 on other file systems
	// LimitedBy names the storage below the file system, for messages, if that has less free space.
	LimitedBy string
}

// FS is one directory tree. Names are slash-separated and relative to its root, which is ".". Names that are
// empty or leave the root ("..", absolute paths) are refused with fs.ErrInvalid, and so is removing or
// renaming the root. Errors name the operation and the file. With errors.Is they match fs.ErrNotExist,
// fs.ErrExist, syscall.ENOSPC, syscall.EDQUOT, syscall.EIO and syscall.EMFILE.
//
// A change is durable only after a sync: File.Sync or WriteSync for content and size, and SyncDir for
// creation, Rename and Remove.
type FS interface {
	Open(name string, mode Mode) (File, error)
	Stat(name string) (Info, error)
	List(dir string) ([]string, error) // names in dir, sorted
	MkdirAll(dir string) error
	Rename(from, to string) error // replaces to, atomically
	Remove(name string) error     // a file or an empty directory
	RemoveAll(name string) error
	SyncDir(dir string) error // returns once creations, renames and removals in dir are durable
	Space() (Space, error)
	Sub(dir string) FS       // the tree under dir; dir need not exist yet
	Path(name string) string // the full path, for messages
}

// File is an open file. Offsets and lengths are in bytes. ReadAt past the end returns io.EOF, as io.ReaderAt
// requires, and holes read as zeros. It is safe for concurrent use.
//
// On ZFS (zfsfile.go):
//
//   - A write first syncs the file if its range was punched or truncated since the last Sync. So does the
//     first write after an existing file is opened.
//   - If a file is open twice, a range that is freed through one File must be synced before it is written
//     through the other.
//   - A power cut can pad a file with zeros to the end of its last record, if a write there has not extended
//     the file. Where the size matters, only append, or call Truncate after the last write.
type File interface {
	io.ReaderAt
	io.WriterAt
	// ReadStored is a ReadAt that bypasses the page cache, after writing back the range's dirty pages. p, off
	// and len(p) are aligned as for WriteSync. If the file system does not support O_DIRECT, it asks the
	// kernel to drop the range from the cache first, which the kernel may ignore.
	ReadStored(p []byte, off int64) (int, error)
	// WriteDirect is a WriteAt that bypasses the page cache if the file system supports O_DIRECT. It suits
	// large writes that will not be read soon. It makes nothing durable. p, off and len(p) are aligned as for
	// WriteSync.
	WriteDirect(p []byte, off int64) error
	// Truncate sets the size. If the file grows, the new part is a hole.
	Truncate(sizeBytes int64) error
	// PunchHole makes [off, off+length) read as zeros and frees its blocks; the size stays.
	// It must not begin at the file's end while another goroutine extends the file: ZFS turns
	// such a punch into a truncation to the size that it saw (zpl_fallocate_common, zfs_freesp).
	PunchHole(off, length int64) error
	// Preallocate writes zeros over [0, sizeBytes), so that later writes there change no metadata of the file
	// system. Writes into an extent that is only reserved would change it. On ZFS, an empty file becomes a hole.
	Preallocate(sizeBytes int64) error
	// StartWriteback hints that [off, off+length) should be written to the disk soon. It does not wait, and
	// makes nothing durable. A length of 0 means up to the end.
	StartWriteback(off, length int64) error
	// AwaitWriteback waits for the write-back that has begun in [off, off+length), and then drops
	// that range from memory if drop is set. It makes nothing durable. The next Sync reports its errors.
	AwaitWriteback(off, length int64, drop bool)
	// DropCached hints that the kernel may drop the file's clean pages from the page cache.
	DropCached() error
	// Sync returns once content and size are durable (fdatasync). After an error nothing is
	// known about what is durable: the caller must stop, not retry.
	Sync() error
	// WriteSync writes p at off and returns once it is durable. off, len(p) and the address of p must be
	// multiples of BlockBytes (AlignedBytes). The real disk uses O_DIRECT|O_DSYNC if the file system supports
	// that, and otherwise write and fdatasync. Within a preallocated file it changes no metadata.
	WriteSync(p []byte, off int64) error
	Stat() (Info, error)
	Close() error
}

// Cloner is a File that can share blocks with another file of its FS (a reflink).
type Cloner interface {
	// CloneRange is like a WriteAt of the bytes that source has at the same offset. off and length are
	// multiples of BlockBytes. The error is errors.ErrUnsupported if the file system cannot do it.
	CloneRange(source File, off, length int64) error
}

// Prefetcher is a File that can start a read without waiting for it.
type Prefetcher interface {
	// Prefetch hints that [off, off+length) is about to be needed in the cache. length is positive.
	Prefetch(off, length int64)
}
