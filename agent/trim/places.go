package trim

import (
	"os"
	"sort"
	"unsafe"

	"golang.org/x/sys/unix"

	"trinas/replica/volume"
)

// place is where a part of a file lies in the image.
type place struct{ inFile, inImage, bytes uint64 }

// fsIocFiemap is FS_IOC_FIEMAP, and fiemap its argument (Linux, Documentation/filesystems/fiemap.rst).
const fsIocFiemap = 0xc020660b

type fiemap struct {
	start, length           uint64
	flags, mapped, count, _ uint32
	extents                 [512]struct {
		logical, physical, length uint64
		_                         [32]byte
	}
}

// placesOf returns all of a file's, in its order.
func placesOf(file *os.File) (places []place, err error) {
	for at := uint64(0); ; {
		m := &fiemap{start: at, length: ^at}
		m.count = uint32(len(m.extents))
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, file.Fd(), fsIocFiemap, uintptr(unsafe.Pointer(m))); errno != 0 {
			return nil, errno
		}
		for _, e := range m.extents[:m.mapped] {
			places, at = append(places, place{inFile: e.logical, inImage: e.physical, bytes: e.length}), e.logical+e.length
		}
		if m.mapped < m.count {
			return places, nil
		}
	}
}

// overlap returns, in order, the ranges of the file that lie in used ones of the image, and are long enough to become holes.
func overlap(places []place, used []volume.Run) (stale []volume.Run) {
	for _, p := range places {
		for _, r := range within(used, p.inImage, p.inImage+p.bytes) {
			from, to := max(r.Offset, p.inImage), min(r.End, p.inImage+p.bytes)
			if to-from >= volume.PunchBytes {
				stale = append(stale, volume.Run{Offset: p.inFile + from - p.inImage, End: p.inFile + to - p.inImage})
			}
		}
	}
	return stale
}

// within returns those of runs, which are in order, that have bytes in [from, to).
func within(runs []volume.Run, from, to uint64) []volume.Run {
	runs = runs[sort.Search(len(runs), func(i int) bool { return runs[i].End > from }):]
	return runs[:sort.Search(len(runs), func(i int) bool { return runs[i].Offset >= to })]
}
