package datadir

import (
	"bytes"
	"fmt"
	"hash/crc32"
)

// A JSON file gets its checksum as the first field of its object. The file remains valid JSON, so
// older releases read it. They ignore the field, and omit it when they write the file.
//
//	| {"checksum":" | CRC-32 of the rest: 8 hex digits | ", | rest: the object without its "{" |
const checksumPrefix = `{"checksum":"`

// AddChecksum returns the content of a file for a JSON object that has at least one field.
func AddChecksum(object []byte) []byte {
	rest := object[1:]
	return fmt.Appendf(nil, `%s%08x",%s`, checksumPrefix, crc32.ChecksumIEEE(rest), rest)
}

// HasWrongChecksum reports whether a file has a checksum that does not match.
func HasWrongChecksum(content []byte) bool {
	if !bytes.HasPrefix(content, []byte(checksumPrefix)) {
		return false
	}
	_, rest, _ := bytes.Cut(content, []byte(","))
	return !bytes.Equal(content, AddChecksum(append([]byte("{"), rest...)))
}
