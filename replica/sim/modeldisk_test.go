package sim

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/replica/disk"
)

// drive is a kind of disk. It works on up to depth commands at once. They transfer their bytes one after
// the other, and each then takes the latency. Without a flush time, whatever it completes is durable.
type drive struct {
	bytesPerSecond int64
	latency        time.Duration
	depth          int
	flush          time.Duration // it waits for all commands, and blocks later ones
}

// commandBytes is the size into which the kernel splits requests.
const commandBytes = 512 << 10

// modelDisk models a file system and a page cache above a drive, which serves commands in order. New log
// segments cost nothing, because a log that has reached its full size recycles them.
type modelDisk struct {
	drive

	mu      sync.Mutex
	dirty   map[string]map[int64]bool      // the blocks of each file
	queued  map[string]map[int64]time.Time // when each block's write-back ends
	direct  map[fileOffset]bool            // where a direct write has been announced
	slots   []time.Time                    // when each of the latest depth commands ends, in order
	busIdle time.Time
	written int64 // bytes
}

type fileOffset struct {
	name string
	off  int64
}

func newModelDisk(d drive) *modelDisk {
	return &modelDisk{drive: d, slots: make([]time.Time, d.depth),
		dirty: map[string]map[int64]bool{}, queued: map[string]map[int64]time.Time{}, direct: map[fileOffset]bool{}}
}

// hook is for disk.Mem.OnOp.
func (d *modelDisk) hook(op, name string, off, n int64) error {
	time.Sleep(time.Until(d.submit(op, name, off, n)))
	return nil
}

// submit returns when an operation ends.
func (d *modelDisk) submit(op, name string, off, n int64) (end time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dirty[name] == nil {
		d.dirty[name], d.queued[name] = map[int64]bool{}, map[int64]time.Time{}
	}
	first, stop, at := off/disk.BlockBytes, (off+n+disk.BlockBytes-1)/disk.BlockBytes, fileOffset{name, off}
	switch {
	case op == "writedirect":
		d.direct[at] = true
	case op == "writesync":
		return d.flushAfter(d.request(n))
	case op == "write" && d.direct[at]:
		delete(d.direct, at)
		return d.request(n)
	case op == "write":
		for b := first; b < stop; b++ {
			d.dirty[name][b] = true
		}
	case op == "writeback":
		d.writeBack(name, first, stop)
	case op == "await writeback":
		for b := first; b < stop; b++ {
			end = later(end, d.queued[name][b])
		}
	case op == "sync" && n == 0:
		for _, b := range slices.Sorted(maps.Keys(d.dirty[name])) {
			if d.dirty[name][b] {
				d.writeBack(name, b, b+commandBytes/disk.BlockBytes)
			}
		}
		if strings.Contains(name, "/objects/") {
			d.flushAfter(time.Now()) // new blocks are durable before the journal names them
		}
		fallthrough
	case op == "sync" && !strings.HasPrefix(name, "log/"), op == "syncdir":
		return d.flushAfter(d.request(disk.BlockBytes)) // the file system's journal, which the log's preallocated files do not need
	}
	return end
}

// writeBack starts one request for each run of dirty blocks in [first, stop).
func (d *modelDisk) writeBack(name string, first, stop int64) {
	for b := first; b < stop; b++ {
		from := b
		for ; b < stop && d.dirty[name][b]; b++ {
			delete(d.dirty[name], b)
		}
		for end := d.request((b - from) * disk.BlockBytes); from < b; from++ {
			d.queued[name][from] = end
		}
	}
}

// request queues a write, and returns when it ends.
func (d *modelDisk) request(bytes int64) (end time.Time) {
	d.written += bytes
	for ; bytes > 0; bytes -= commandBytes {
		d.busIdle = later(later(time.Now(), d.slots[0]), d.busIdle).Add(transferTime(min(bytes, commandBytes), d.bytesPerSecond))
		end = d.busIdle.Add(d.latency)
		d.slots = append(d.slots[1:], end)
	}
	return end
}

// flushAfter queues a flush for a request that ends then, and returns when that is durable.
func (d *modelDisk) flushAfter(end time.Time) time.Time {
	if d.flush == 0 {
		return end
	}
	d.busIdle = later(d.busIdle, end).Add(d.flush)
	return d.busIdle
}

// backlog returns how long the disk needs for its queue and for the dirty blocks of objects, if those
// are scattered.
func (d *modelDisk) backlog() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	total := max(time.Until(d.slots[d.depth-1]), 0)
	for name, blocks := range d.dirty {
		if strings.Contains(name, "/objects/") {
			total += time.Duration(len(blocks)) * d.latency / time.Duration(d.depth)
		}
	}
	return total
}

func (d *modelDisk) bytesWritten() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.written
}

func transferTime(bytes, bytesPerSecond int64) time.Duration {
	return time.Duration(bytes * int64(time.Second) / bytesPerSecond)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
