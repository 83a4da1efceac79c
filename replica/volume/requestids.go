package volume

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sync/atomic"
)

// RequestIDs numbers the changes of one client, so that a change that is resent to a new primary takes effect
// once. It is safe for concurrent use.
type RequestIDs struct {
	client uint64
	last   atomic.Uint64
}

// NewRequestIDs returns the IDs for the client that has this name on a node. It is the same client after
// a restart, so its replies replace its earlier ones in the reply cache, instead of adding to them. It
// counts on from a random 64-bit number, so no earlier reply is taken for that of a new change.
func NewRequestIDs(node uint64, name string) *RequestIDs {
	client := sha256.Sum256(fmt.Appendf(nil, "%d/%s", node, name))
	ids := &RequestIDs{client: max(1, binary.LittleEndian.Uint64(client[:]))}
	var first [8]byte
	rand.Read(first[:])
	ids.last.Store(binary.LittleEndian.Uint64(first[:]))
	return ids
}

// Next returns an ID for Op.ID. It is never the zero ID, which a volume does not remember.
func (ids *RequestIDs) Next() RequestID {
	n := ids.last.Add(1)
	return RequestID{Client: ids.client, XID: uint32(n), Sum: uint32(n >> 32)}
}
