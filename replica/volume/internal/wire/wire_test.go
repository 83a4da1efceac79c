package wire

import (
	"encoding/binary"
	"fmt"
	"testing"
)

// Fields come back as they were appended. An input of any other length is an error, and never a panic.
func TestDecoder(t *testing.T) {
	whole := binary.AppendUvarint(AppendStr16(AppendU64(AppendU32(AppendU16([]byte{1}, 2), 3), 4), "name"), 300)
	const want = "\x01\x02\x00\x03\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x04\x00name\xac\x02"
	if string(whole) != want {
		t.Fatalf("the encoding is %q, want %q", whole, want)
	}
	for length := range len(whole) + 2 {
		d := Decoder{Data: []byte(want + "x")[:length]}
		got := fmt.Sprintln(d.U8(), d.U16(), d.U32(), d.I64(), d.Str16(), d.Uvarint())
		if err := d.Done("the record"); (err == nil) != (length == len(whole)) || err == nil && got != "1 2 3 4 name 300\n" {
			t.Errorf("%d of %d bytes give %q, and the error %v", length, len(whole), got, err)
		}
	}
}

func TestCRC_IsCastagnoli(t *testing.T) {
	if got := CRC(CRC(0, []byte("1234")), []byte("56789")); got != 0xe3069283 { // the check value of CRC-32C
		t.Errorf("got %x", got)
	}
}
