// Package records is a virtual machine's guest that appends numbered, durable records to its disk, and
// the host's means to follow and check them. It must never report a record that the disk has not
// acknowledged.
package records

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// The disk is a list of records, number 1 in the first block. Each has a block of its own:
//
//	offset 0        8       16    24                        508      512
//	       "TRRECORD" number  run   filled with the number    CRC-32C
const (
	Bytes     = 512
	DiskBytes = 32 << 20
	Max       = DiskBytes / Bytes
)

var recordMagic = []byte("TRRECORD")

// Record is one write of the guest. run tells its incarnations apart.
type Record struct{ Number, Run uint64 }

// Put lays the record out in a block.
func (r Record) Put(b []byte) {
	copy(b, recordMagic)
	binary.LittleEndian.PutUint64(b[8:], r.Number)
	binary.LittleEndian.PutUint64(b[16:], r.Run)
	for i := 24; i < Bytes-4; i++ {
		b[i] = byte(r.Number)
	}
	binary.LittleEndian.PutUint32(b[Bytes-4:], checksum(b))
}

func checksum(b []byte) uint32 {
	return crc32.Checksum(b[:Bytes-4], crc32.MakeTable(crc32.Castagnoli))
}

// Parse gives the record in a block; nothing was written there when it is all zeros.
func Parse(b []byte) (r Record, written bool, err error) {
	if bytes.Equal(b, make([]byte, Bytes)) {
		return Record{}, false, nil
	}
	if !bytes.HasPrefix(b, recordMagic) || binary.LittleEndian.Uint32(b[Bytes-4:]) != checksum(b) {
		return Record{}, true, fmt.Errorf("damaged: it begins with %x", b[:24])
	}
	return Record{binary.LittleEndian.Uint64(b[8:]), binary.LittleEndian.Uint64(b[16:])}, true, nil
}
