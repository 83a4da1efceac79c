package sim

import (
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/disk"
)

const (
	hardDiskSpeed = 180e6 // bytes per second
	// nearBytes is how far ahead a request may begin without a seek. The disk passes over the gap.
	nearBytes      = mib
	readAheadBytes = 128 << 10
)

// hardDisk models a page cache above a disk that serves one request at a time, in order. Each file is
// contiguous, and a seek away from every other one. Holes cost nothing.
type hardDisk struct {
	mu      sync.Mutex
	instant bool // requests take no time, while a test fills the disk
	files   map[string]*hardDiskFile
	direct  map[fileOffset]bool // where a direct read or write has been announced
	head    fileOffset
	idleAt  time.Time
	counts  hardDiskCounts
}

type hardDiskCounts struct{ seeks, flushes, bytesRead, bytesWritten int64 }

// hardDiskFile has sets of blocks.
type hardDiskFile struct {
	stored, cached, dirty map[int64]bool
	queued                map[int64]time.Time // when each block's write-back ends
}

func newHardDisk() *hardDisk {
	return &hardDisk{instant: true, files: map[string]*hardDiskFile{}, direct: map[fileOffset]bool{}}
}

// begin empties the page cache, and gives the disk its real speed.
func (d *hardDisk) begin() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.instant, d.counts = false, hardDiskCounts{}
	for _, f := range d.files {
		clear(f.cached)
	}
}

func (d *hardDisk) counted() hardDiskCounts {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.counts
}

// hook is for disk.Mem.OnOp.
func (d *hardDisk) hook(op, name string, off, n int64) error {
	time.Sleep(time.Until(d.submit(op, name, off, n)))
	return nil
}

// submit returns when an operation ends.
func (d *hardDisk) submit(op, name string, off, n int64) (end time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.files[name] == nil {
		d.files[name] = &hardDiskFile{map[int64]bool{}, map[int64]bool{}, map[int64]bool{}, map[int64]time.Time{}}
	}
	f, at := d.files[name], fileOffset{name, off}
	first, stop, direct := off/disk.BlockBytes, (off+n+disk.BlockBytes-1)/disk.BlockBytes, d.direct[at]
	switch op {
	case "writedirect", "readstored":
		d.direct[at] = true
	case "read":
		delete(d.direct, at)
		return d.read(name, first, stop, direct)
	case "write", "writesync":
		delete(d.direct, at)
		for b := first; b < stop; b++ {
			f.stored[b], f.cached[b], f.dirty[b] = true, op == "write" && !direct, true
		}
		if op == "writesync" || direct {
			return d.writeBack(name, first, stop)
		}
	case "writeback":
		d.writeBack(name, first, stop)
	case "await writeback":
		for b := first; b < stop; b++ {
			end = later(end, f.queued[b])
		}
	case "sync", "syncdir":
		if dirty := slices.Sorted(maps.Keys(f.dirty)); n == 0 && len(dirty) > 0 {
			d.writeBack(name, dirty[0], dirty[len(dirty)-1]+1)
		}
		d.counts.flushes++
		return d.request("the file system's journal", 0, 1)
	}
	return end
}

func (d *hardDisk) read(name string, first, stop int64, direct bool) (end time.Time) {
	f := d.files[name]
	if direct {
		end = d.writeBack(name, first, stop)
	} else if !f.cached[stop-1] && f.cached[first-1] { // a sequential reader
		stop = max(stop, first+readAheadBytes/disk.BlockBytes)
	}
	eachRun(first, stop, func(b int64) bool { return f.stored[b] && (direct || !f.cached[b]) }, func(from, to int64) {
		end = d.request(name, from, to)
		d.counts.bytesRead += (to - from) * disk.BlockBytes
		for b := from; b < to && !direct; b++ {
			f.cached[b] = true
		}
	})
	return end
}

func (d *hardDisk) writeBack(name string, first, stop int64) (end time.Time) {
	f := d.files[name]
	eachRun(first, stop, func(b int64) bool { return f.dirty[b] }, func(from, to int64) {
		d.counts.bytesWritten += (to - from) * disk.BlockBytes
		for end = d.request(name, from, to); from < to; from++ {
			delete(f.dirty, from)
			f.queued[from] = end
		}
	})
	return end
}

// eachRun calls do for each run of blocks in [first, stop) that is accepts.
func eachRun(first, stop int64, is func(block int64) bool, do func(from, to int64)) {
	for b := first; b < stop; b++ {
		from := b
		for b < stop && is(b) {
			b++
		}
		if b > from {
			do(from, b)
		}
	}
}

// request queues the transfer of blocks [from, to), and returns when it ends.
func (d *hardDisk) request(name string, from, to int64) time.Time {
	if d.instant {
		return time.Time{}
	}
	gap, took := from*disk.BlockBytes-d.head.off, transferTime((to-from)*disk.BlockBytes, hardDiskSpeed)
	if name == d.head.name && gap >= 0 && gap < nearBytes {
		took += transferTime(gap, hardDiskSpeed)
	} else {
		took += seekTime
		d.counts.seeks++
	}
	d.head, d.idleAt = fileOffset{name, to * disk.BlockBytes}, later(time.Now(), d.idleAt).Add(took)
	return d.idleAt
}
