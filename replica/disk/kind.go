package disk

import "golang.org/x/sys/unix"

// kind is a file system's magic number (statfs(2)). This file and zfsfile.go have what differs between
// file systems.
type kind uint32

const (
	xfs   kind = unix.XFS_SUPER_MAGIC
	btrfs kind = unix.BTRFS_SUPER_MAGIC
	zfs   kind = 0x2fc12fc1
)

// copiesOnWrite reports whether an overwrite may need free space. On btrfs it does in spite of No_COW: in a file that is older than
// that attribute, and once after each btrfs snapshot.
func (k kind) copiesOnWrite() bool {
	return k == zfs || k == btrfs || k == unix.BCACHEFS_SUPER_MAGIC || k == unix.NILFS_SUPER_MAGIC
}

// writesDirectly reports whether O_DIRECT makes writes cheaper. ZFS from 2.3 on writes a whole record for
// each direct write, and bypasses the pool's log device.
func (k kind) writesDirectly() bool { return k != zfs }

// clones reports whether reflinks are worth trying. On ZFS, a clone of recently written blocks waits for their transaction group.
func (k kind) clones() bool { return k == xfs || k == btrfs }

// writePieceBytes limits and aligns the system calls of WriteAt. Linux keeps the pages of one write in one
// large folio (ext4 from 6.16 on), and each later 4 KiB write into that folio visits all of its blocks. That
// takes 15 to 19 us of CPU time in 1 MiB, and under 4 us in 64 KiB (BenchmarkWriteAt). The pieces cost 20 us
// more per MiB written, and QEMU gets 1.6 times as many 4 KiB writes at queue depth 16.
const writePieceBytes = 64 << 10

// writesInPieces reports whether writePieceBytes applies. ZFS does not use the page cache, and first reads a record of which a
// write covers only a part.
func (k kind) writesInPieces() bool { return k != zfs }

// xfsSmallBytes is the size up to which XFS allocates nothing ahead.
const xfsSmallBytes = 64 << 10

// allocateFirst prevents XFS's speculative preallocation. A buffered write that extends a file makes XFS allocate up to as much again
// behind it, and a later write beyond that makes the allocation permanent. A write into allocated blocks does not. Unlike a
// truncation, fallocate cannot shorten a file that is being extended through another descriptor.
func (f *osFile) allocateFirst(off, length int64) error {
	if f.kind() != xfs || length == 0 || off+length <= xfsSmallBytes {
		return nil
	}
	return f.call("allocate", func(fd int) error {
		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil || off+length <= st.Size {
			return err
		}
		return unix.Fallocate(fd, 0, off, length)
	})
}

// findKind returns 0, an ordinary file system, if it cannot tell.
func (f *osFile) findKind() kind {
	var st unix.Statfs_t
	_ = f.call("statfs", func(fd int) error { return unix.Fstatfs(fd, &st) })
	return kind(st.Type)
}

// noCOWFlag is FS_NOCOW_FL of ioctl_iflags(2), the C of chattr(1).
const noCOWFlag = 0x00800000

// setNoCOW has btrfs overwrite in place the files that are created in dir from now on. Otherwise it keeps a whole extent for as long as
// one block of it is in use, so that overwrites alone fill the disk. A failure only costs space.
func setNoCOW(dir string) {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil || kind(st.Type) != btrfs {
		return
	}
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	if flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS); err == nil && flags&noCOWFlag == 0 {
		_ = unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags|noCOWFlag))
	}
}
