package nbd

import "encoding/binary"

// State is the allocation state of an extent, as defined by base:allocation.
type State uint32

const (
	Hole State = 1 << iota // not allocated, so a write may fail for lack of space
	Zero                   // reads as zeros
)

// Extents are the answer to BLOCK_STATUS.
type Extents struct {
	out   []byte // the encoded descriptors
	limit int    // the maximum number of descriptors
	left  int64  // bytes of the range that are not described yet
}

const extentBytes = 8

// Add describes the next length bytes of the range. length must be a multiple of Info.MinBlock.
// Bytes beyond the range are ignored. Add reports whether the caller should add more extents.
func (e *Extents) Add(length int64, state State) bool {
	length = min(length, e.left)
	if length <= 0 {
		return e.left > 0
	}
	if at := len(e.out) - extentBytes; at >= 0 && binary.BigEndian.Uint32(e.out[at+4:]) == uint32(state) {
		before := binary.BigEndian.Uint32(e.out[at:])
		binary.BigEndian.PutUint32(e.out[at:], before+uint32(length)) // cannot exceed the request's length
	} else {
		if len(e.out) == e.limit*extentBytes {
			e.left = 0
			return false
		}
		// | length 4 | state 4 |
		e.out = binary.BigEndian.AppendUint32(e.out, uint32(length))
		e.out = binary.BigEndian.AppendUint32(e.out, uint32(state))
	}
	e.left -= length
	return e.left > 0
}
