package sim

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"
	"time"
)

// diskDigest sums up the disk operations of all nodes, in their order and with their times. Nearly
// everything that a cluster does shows in them, so two runs with the same digest were the same.
type diskDigest struct {
	mu    sync.Mutex
	count int
	crc   uint32
	buf   []byte
}

func (d *diskDigest) add(node int, at time.Duration, op, name string, off, n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.buf = append(append(d.buf[:0], op...), name...)
	for _, number := range [...]int64{int64(node), int64(at), off, n} {
		d.buf = binary.AppendVarint(d.buf, number)
	}
	d.count, d.crc = d.count+1, crc32.Update(d.crc, crc32.IEEETable, d.buf)
}

func (d *diskDigest) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprintf("%d disk operations, digest %08x", d.count, d.crc)
}
