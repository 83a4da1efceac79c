package volume

import (
	"crypto/rand"
	"encoding/binary"
	"sync"
	"sync/atomic"
)

// RequestIDs numbers the changes of one client, so that a change that is resent to a new primary takes effect
// once. The zero value is a new client. It is safe for concurrent use.
type RequestIDs struct {
	once   sync.Once
	client uint64
	last   atomic.Uint32
}

// Next returns an ID for Op.ID. It is never the zero ID, which a volume does not remember.
func (ids *RequestIDs) Next() RequestID {
	ids.once.Do(func() {
		var b [8]byte
		rand.Read(b[:])
		ids.client = max(1, binary.LittleEndian.Uint64(b[:]))
	})
	return RequestID{Client: ids.client, XID: ids.last.Add(1)}
}
