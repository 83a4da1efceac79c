package load

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// spareARC is how much of ZFS' cache (ARC) gives way to who needs memory. Linux does not count that as available, as it does its page
// cache: a healthy node with ZFS has most of its memory "used". The kernel module gives its statistics by name, type and value; the cache
// shrinks to c_min, and no further. 0 without ZFS.
func spareARC(proc string) uint64 {
	b, err := os.ReadFile(filepath.Join(proc, "spl/kstat/zfs/arcstats"))
	if err != nil {
		return 0
	}
	var size, least uint64
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) != 3 {
			continue
		}
		switch f[0] {
		case "size":
			size, err = strconv.ParseUint(f[2], 10, 64)
		case "c_min":
			least, err = strconv.ParseUint(f[2], 10, 64)
		}
		if err != nil {
			return 0
		}
	}
	return size - min(size, least)
}
