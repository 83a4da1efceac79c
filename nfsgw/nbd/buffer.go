package nbd

import (
	"math/bits"
	"sync"
)

// Headroom is how many bytes stand before a write's data in its buffer. They are the backend's to
// overwrite, so that the data becomes a log entry where it stands; before the bytes of a read there
// is space for the reply's head.
const Headroom = 256

// Buffers hold 4 KiB, 8 KiB, ... 32 MiB beside the headroom.
const (
	smallestShift = 12
	bufferSizes   = 14
)

// pools holds free buffers by size. What is not used for a while goes back to the system: the
// garbage collector empties a sync.Pool.
type pools [bufferSizes]sync.Pool

// buffer is pooled memory; its length never changes.
type buffer struct {
	mem  []byte
	size int // index into pools
}

// sizeOf is the index of the buffers for n bytes, at most MaxPayload.
func sizeOf(n int) int { return max(0, bits.Len(uint(max(n, 1)-1))-smallestShift) }

// budgetFor is how many bytes the buffer for n bytes takes.
func budgetFor(n int) int64 { return Headroom + 1<<(smallestShift+sizeOf(n)) }

// get returns a buffer for n bytes behind the headroom; its content is arbitrary.
func (p *pools) get(n int) *buffer {
	size := sizeOf(n)
	if b, ok := p[size].Get().(*buffer); ok {
		return b
	}
	return &buffer{mem: make([]byte, budgetFor(n)), size: size}
}

// put takes a buffer back; nobody may use its memory any more.
func (p *pools) put(b *buffer) {
	if b != nil {
		p[b.size].Put(b)
	}
}
