package nbd

import "encoding/binary"

// State is what an extent of an export is (base:allocation).
type State uint32

const (
	Hole State = 1 << iota // takes no space: a write may fail for the lack of it
	Zero                   // reads as zeros
)

// Extents are the answer to BLOCK_STATUS.
type Extents struct {
	out   []byte // descriptors
	limit int    // of them
	left  int64  // bytes of the range that are not described yet
}

const extentBytes = 8

// Add describes the next length bytes of the range, whole blocks of Info.MinBlock. It reports whether
// more would be of use. What goes beyond the range is left out.
func (e *Extents) Add(length int64, state State) bool {
	length = min(length, e.left)
	if length <= 0 {
		return e.left > 0
	}
	if at := len(e.out) - extentBytes; at >= 0 && binary.BigEndian.Uint32(e.out[at+4:]) == uint32(state) {
		before := binary.BigEndian.Uint32(e.out[at:])
		binary.BigEndian.PutUint32(e.out[at:], before+uint32(length)) // no more than the request's length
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
