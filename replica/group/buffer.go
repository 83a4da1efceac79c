package group

import (
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// The groups on one disk take turns with one buffer for their indirect writes. That limits what is queued
// on the disk ahead of the log's next write. But a batch is first copied and checksummed and then
// written, so one buffer leaves a fast disk idle most of the time. A group whose last batch was fast may
// therefore take a spare buffer. If too many do, their batches slow down, and they take turns again.

const (
	// fastBytesPerSecond is more than a SATA link carries. A batch takes at most 7 ms at this speed.
	fastBytesPerSecond = 600e6
	spareBuffers       = 3
)

// Buffer is memory that the groups on one disk use for indirect writes. Each element serves one group at
// a time, and is allocated on first use.
type Buffer chan []byte

// NewBuffer returns a value for Options.Buffer.
func NewBuffer() Buffer { return newBuffer(1) }

// NewSpareBuffers returns a value for Options.SpareBuffers.
func NewSpareBuffers() Buffer { return newBuffer(spareBuffers) }

func newBuffer(count int) Buffer {
	b := make(Buffer, count)
	for range count {
		b <- nil
	}
	return b
}

// takeBuffer waits for memory for a batch. The caller sends it back to its owner.
func (g *Group) takeBuffer(mayUseSpare bool) (buf []byte, owner Buffer) {
	var spares Buffer
	if mayUseSpare && len(g.opt.Buffer) == 0 {
		spares = g.opt.SpareBuffers
	}
	select {
	case buf = <-g.opt.Buffer:
		owner = g.opt.Buffer
	case buf = <-spares:
		owner = spares
	}
	if buf == nil {
		buf = disk.HugeBytes(batchBytes)
	}
	return buf, owner
}

// isFast reports whether a batch that took so long was stored at fastBytesPerSecond. Writes that were left
// to the log do not count.
func isFast(batch []*volume.IndirectWrite, took time.Duration) bool {
	var bytes uint64
	for _, d := range batch {
		if record, _ := d.IndirectEntry(); record != nil {
			bytes += d.Bytes()
		}
	}
	return float64(bytes) > took.Seconds()*fastBytesPerSecond
}
