package config

import (
	"bytes"
	"encoding/binary"
	"errors"
	"unicode/utf16"
)

// DecodeText returns a file's text in UTF-8 without a mark. Editors on Windows put one in front, and may write UTF-16. Its errors begin with ": ", to
// stand behind the file's name.
func DecodeText(b []byte) ([]byte, error) {
	if rest, ok := bytes.CutPrefix(b, []byte("\xef\xbb\xbf")); ok {
		return rest, nil
	}
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte("\xfe\xff")):
		order = binary.BigEndian
	case bytes.IndexByte(b, 0) >= 0:
		return nil, errors.New(": it has zero bytes, like UTF-16 without a byte order mark: save it as UTF-8")
	default:
		return b, nil
	}
	b = b[2:]
	if len(b)%2 != 0 {
		return nil, errors.New(": it is UTF-16 and ends within a character: save it as UTF-8")
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return []byte(string(utf16.Decode(units))), nil
}
