package nbd

import (
	"math/bits"
	"sync"
)

// Headroom is the number of spare bytes that precede a request's data in its buffer. For a write,
// the backend may overwrite them, so that the data can become a log entry without being copied. For
// a read, they hold the reply's header.
const Headroom = 256

// Buffers hold 4 KiB, 8 KiB, ... 32 MiB, plus the headroom.
const (
	smallestShift = 12
	bufferSizes   = 14
)

// pools holds free buffers by size. The garbage collector empties a sync.Pool, so buffers that stay
// unused are eventually freed.
type pools [bufferSizes]sync.Pool

// buffer is pooled memory; its length never changes.
type buffer struct {
	mem  []byte
	size int // index into pools
}

// sizeOf returns the index of the pool for n bytes. n must not exceed MaxPayload.
func sizeOf(n int) int { return max(0, bits.Len(uint(max(n, 1)-1))-smallestShift) }

// budgetFor returns the size of the buffer for n bytes, including the headroom.
func budgetFor(n int) int64 { return Headroom + 1<<(smallestShift+sizeOf(n)) }

// get returns a buffer with space for n bytes after the headroom. Its content is arbitrary.
func (p *pools) get(n int) *buffer {
	size := sizeOf(n)
	if b, ok := p[size].Get().(*buffer); ok {
		return b
	}
	return &buffer{mem: make([]byte, budgetFor(n)), size: size}
}

// put returns a buffer to its pool. Its memory must not be used afterwards.
func (p *pools) put(b *buffer) {
	if b != nil {
		p[b.size].Put(b)
	}
}
