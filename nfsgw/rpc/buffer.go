package rpc

import "sync"

// Headroom is the number of spare bytes that precede every record in its buffer. The handler may
// overwrite them, so that a WRITE's payload can become a log entry without being copied (see
// Call.Room).
const Headroom = 160

// These are the buffer sizes, except for the largest, which depends on the record limit.
// mediumBytes holds a 4 KiB READ or WRITE with all headers, and largeBytes a 64 KiB one.
const (
	smallBytes  = 1 << 10
	mediumBytes = 8 << 10
	largeBytes  = 72 << 10
	hugeBytes   = 272 << 10
)

// pools holds free buffers by size. The garbage collector empties a sync.Pool, so buffers that stay
// unused are eventually freed.
type pools struct {
	sizes [5]int
	free  [5]sync.Pool
}

// buffer is pooled memory; its length never changes.
type buffer struct {
	mem  []byte
	size int // index into pools.sizes, or -1 if the buffer is too large to pool
}

func newPools(maxRecordBytes int) *pools {
	top := max(hugeBytes, Headroom+maxRecordBytes)
	return &pools{sizes: [5]int{smallBytes, mediumBytes, largeBytes, hugeBytes, top}}
}

// round returns the size of the buffer that get returns for n bytes.
func (p *pools) round(n int) int {
	for _, size := range p.sizes {
		if n <= size {
			return size
		}
	}
	return n
}

// get returns a buffer of at least n bytes; its content is arbitrary.
func (p *pools) get(n int) *buffer {
	for i, size := range p.sizes {
		if n <= size {
			if b, ok := p.free[i].Get().(*buffer); ok {
				return b
			}
			return &buffer{mem: make([]byte, size), size: i}
		}
	}
	return &buffer{mem: make([]byte, n), size: -1}
}

// put returns a buffer to its pool. Its memory must not be used afterwards.
func (p *pools) put(b *buffer) {
	if b != nil && b.size >= 0 {
		p.free[b.size].Put(b)
	}
}
