package filesystems

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// mergesByReflink deletes a snapshot, and reports whether the newer data has changed its file but not its
// place on the disk.
func mergesByReflink(c *cluster, m *image) bool {
	paths := []string{m.name}
	before := addressesAt(c, mib)
	c.must(c.control.TakeSnapshot(c.ctx, volumeName, "reflink", paths))
	m.overwrite(8)
	var source string
	var address uint64
	c.await("the data that was written after a snapshot", func() error {
		for path, at := range addressesAt(c, mib) {
			if before[path] == 0 {
				source, address = path, at
				return nil
			}
		}
		return errors.New("no new object has it")
	})
	c.must(c.control.DeleteSnapshot(c.ctx, volumeName, "reflink", paths))
	c.await("the merge", func() error {
		if objects, _ := c.objects(c.first); slices.Contains(objects, source) {
			return errors.New("its source is still there")
		}
		return nil
	})
	m.expect()
	for _, at := range addressesAt(c, mib) {
		if at == address {
			return true
		}
	}
	return false
}

// addressesAt returns where the first node's objects have the byte at an offset on the disk. It leaves
// out those with a hole there.
func addressesAt(c *cluster, offset uint64) map[string]uint64 {
	const ioctlFiemap, syncFirst = 0xc020660b, 1 // linux/fiemap.h
	addresses := map[string]uint64{}
	objects, _ := c.objects(c.first)
	for _, path := range objects {
		f, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		c.must(err)
		query := struct {
			start, length          uint64
			flags, found, count, _ uint32
			logical, physical      uint64
			_                      [5]uint64
		}{start: offset, length: 1, flags: syncFirst, count: 1}
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlFiemap, uintptr(unsafe.Pointer(&query)))
		if f.Close(); errno != 0 {
			c.must(&fs.PathError{Op: "fiemap", Path: path, Err: errno})
		}
		if query.found > 0 {
			addresses[path] = query.physical + offset - query.logical
		}
	}
	return addresses
}
