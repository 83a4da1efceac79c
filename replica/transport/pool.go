package transport

import (
	"slices"
	"sync"
)

// pool holds free buffers for requests and answers. The garbage collector empties a sync.Pool, so
// buffers that stay unused are eventually freed. The zero value is ready to use.
type pool struct {
	classes [len(poolBytes)]sync.Pool
}

// poolBytes are the capacities of pooled buffers. Larger buffers are left to the garbage collector.
// The sizes follow those of nfsgw/rpc (8, 72 and 272 KiB, and 1 MiB + 8 KiB), so that a forwarded
// NFS request needs no larger buffer here than there.
var poolBytes = [...]int{8 << 10, 72 << 10, 272 << 10, 1<<20 + 8<<10}

// poolRound returns the capacity of the buffer that get returns for n bytes.
func poolRound(n int) int {
	for _, size := range poolBytes {
		if n <= size {
			return size
		}
	}
	return n
}

// buffer holds one frame of the call lane.
type buffer struct {
	b    []byte
	held int // for an answer: the bytes that it and its request hold in server.budget
}

// get returns an empty buffer with space for n bytes.
func (p *pool) get(n int) *buffer {
	for i, size := range poolBytes {
		if n > size {
			continue
		}
		if b, ok := p.classes[i].Get().(*buffer); ok {
			return b
		}
		return &buffer{b: make([]byte, 0, size)}
	}
	return &buffer{b: make([]byte, 0, n)}
}

// put returns a buffer to the pool. It must not be used afterwards. A buffer whose capacity is not
// in poolBytes is left to the garbage collector.
func (p *pool) put(b *buffer) {
	if i := slices.Index(poolBytes[:], cap(b.b)); i >= 0 {
		b.b = b.b[:0]
		p.classes[i].Put(b)
	}
}
