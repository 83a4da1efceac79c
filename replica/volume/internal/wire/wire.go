// Package wire encodes and decodes the little-endian integers and the strings of a volume's formats.
//
// It must never read past the end of its input. Floor 1.
package wire

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// Decoder reads little-endian fields off a byte slice. Reading past the end sets Short and returns
// zeros from then on, so that callers check once.
type Decoder struct {
	Data   []byte
	Offset int
	Short  bool
}

// Left returns the number of bytes that have not been read.
func (d *Decoder) Left() int { return len(d.Data) - d.Offset }

// Bytes returns the next n bytes, without copying them. It returns nil if there are fewer.
func (d *Decoder) Bytes(n int) []byte {
	if d.Short || n < 0 || n > d.Left() {
		d.Short = true
		return nil
	}
	p := d.Data[d.Offset : d.Offset+n : d.Offset+n]
	d.Offset += n
	return p
}

func (d *Decoder) U8() uint8 {
	if p := d.Bytes(1); p != nil {
		return p[0]
	}
	return 0
}

func (d *Decoder) U16() uint16 {
	if p := d.Bytes(2); p != nil {
		return binary.LittleEndian.Uint16(p)
	}
	return 0
}

func (d *Decoder) U32() uint32 {
	if p := d.Bytes(4); p != nil {
		return binary.LittleEndian.Uint32(p)
	}
	return 0
}

func (d *Decoder) U64() uint64 {
	if p := d.Bytes(8); p != nil {
		return binary.LittleEndian.Uint64(p)
	}
	return 0
}

func (d *Decoder) Uvarint() uint64 {
	n, size := binary.Uvarint(d.Data[d.Offset:])
	if d.Short = d.Short || size <= 0; d.Short {
		return 0
	}
	d.Offset += size
	return n
}

func (d *Decoder) I64() int64 { return int64(d.U64()) }

// Str16 reads a string that follows its 16-bit length.
func (d *Decoder) Str16() string { return string(d.Bytes(int(d.U16()))) }

// Done reports an input that was too short or has bytes left over.
func (d *Decoder) Done(what string) error {
	if d.Short {
		return fmt.Errorf("%s is cut short: %d bytes", what, len(d.Data))
	}
	if d.Left() != 0 {
		return fmt.Errorf("%s has %d bytes too many after byte %d", what, d.Left(), d.Offset)
	}
	return nil
}

func AppendU16(b []byte, v uint16) []byte { return binary.LittleEndian.AppendUint16(b, v) }
func AppendU32(b []byte, v uint32) []byte { return binary.LittleEndian.AppendUint32(b, v) }
func AppendU64(b []byte, v uint64) []byte { return binary.LittleEndian.AppendUint64(b, v) }

// AppendStr16 appends a string after its 16-bit length. The caller must have checked that it fits.
func AppendStr16(b []byte, s string) []byte {
	return append(AppendU16(b, uint16(len(s))), s...)
}

// CRC continues the CRC-32C crc over p. It starts from 0.
func CRC(crc uint32, p []byte) uint32 {
	return crc32.Update(crc, castagnoli, p)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli) // a table, never written to
