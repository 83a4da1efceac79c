package rpc

import (
	"encoding/binary"
	"errors"
)

// ErrXDR means that the input is not the expected XDR. It is truncated, has trailing bytes, has a
// length above its limit, or has a boolean that is neither 0 nor 1.
var ErrXDR = errors.New("malformed XDR")

// Pad is the number of zero bytes that follow n bytes of opaque data (RFC 4506 §4.10).
func Pad(n int) int { return -n & 3 }

// AppendUint32 appends an unsigned integer (RFC 4506 §4.2).
func AppendUint32(b []byte, v uint32) []byte { return binary.BigEndian.AppendUint32(b, v) }

// AppendUint64 appends an unsigned hyper (RFC 4506 §4.5).
func AppendUint64(b []byte, v uint64) []byte { return binary.BigEndian.AppendUint64(b, v) }

// AppendBool appends a boolean (RFC 4506 §4.4).
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 0, 0, 0, 1)
	}
	return append(b, 0, 0, 0, 0)
}

// AppendOpaque appends variable-length opaque data or a string (RFC 4506 §4.10, §4.11):
//
//	| length 4 | bytes | 0 to 3 zero bytes, to a multiple of 4 |
func AppendOpaque[T []byte | string](b []byte, v T) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(v)))
	b = append(b, v...)
	return append(b, zeros[:Pad(len(v))]...)
}

// AppendFixed appends fixed-length opaque data (RFC 4506 §4.9).
func AppendFixed(b, v []byte) []byte {
	b = append(b, v...)
	return append(b, zeros[:Pad(len(v))]...)
}

const zeros = "\x00\x00\x00"

// Decoder consumes XDR from the front of a byte slice. After the first missing or invalid value,
// all further values are zero, and End and Err return ErrXDR. Callers can therefore decode all
// fields and check for an error once. The zero Decoder has no input.
type Decoder struct {
	b   []byte
	bad bool
}

// NewDecoder returns a decoder for b. Opaque values alias b and keep its capacity, which Call.Room
// relies on. Callers must therefore not append to them.
func NewDecoder(b []byte) Decoder { return Decoder{b: b} }

// take consumes n bytes, or none and marks the decoder bad.
func (d *Decoder) take(n int) []byte {
	if d.bad || n > len(d.b) {
		d.b, d.bad = nil, true
		return nil
	}
	v := d.b[:n]
	d.b = d.b[n:]
	return v
}

// Uint32 consumes an unsigned integer.
func (d *Decoder) Uint32() uint32 {
	if v := d.take(4); v != nil {
		return binary.BigEndian.Uint32(v)
	}
	return 0
}

// Uint64 consumes an unsigned hyper.
func (d *Decoder) Uint64() uint64 {
	if v := d.take(8); v != nil {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}

// Bool consumes a boolean: 0 or 1 and nothing else.
func (d *Decoder) Bool() bool {
	v := d.Uint32()
	if v > 1 {
		d.Fail()
		return false
	}
	return v == 1
}

// Opaque consumes variable-length opaque data of at most limit bytes. It ignores the content of the
// padding, which has no meaning and which some clients do not zero.
func (d *Decoder) Opaque(limit int) []byte {
	n := d.Uint32()
	if uint64(n) > uint64(limit) {
		d.Fail()
		return nil
	}
	v := d.take(int(n))
	d.take(Pad(int(n)))
	if d.bad {
		return nil
	}
	return v
}

// String consumes a string of at most limit bytes and copies it.
func (d *Decoder) String(limit int) string { return string(d.Opaque(limit)) }

// Fixed consumes n bytes of fixed-length opaque data. It returns nil if the input is too short.
func (d *Decoder) Fixed(n int) []byte {
	v := d.take(n)
	d.take(Pad(n))
	if d.bad {
		return nil
	}
	return v
}

// Rest returns the bytes that have not been consumed.
func (d *Decoder) Rest() []byte { return d.b }

// Fail marks the decoder bad: the caller found a value that its protocol does not allow.
func (d *Decoder) Fail() { d.b, d.bad = nil, true }

// Err returns ErrXDR if any value so far was invalid.
func (d *Decoder) Err() error {
	if d.bad {
		return ErrXDR
	}
	return nil
}

// End returns ErrXDR if any value was invalid, or if bytes are left over.
func (d *Decoder) End() error {
	if d.bad || len(d.b) != 0 {
		return ErrXDR
	}
	return nil
}
