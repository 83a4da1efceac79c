package object

import (
	"bytes"
	"encoding/binary"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// Goal: HasOwnCRC knows the blocks whose versions all have one checksum, and no ordinary ones.
func TestHasOwnCRC(t *testing.T) {
	for _, c := range []struct {
		name       string
		start, end int
		invert     uint32
	}{
		{"pg_control", 0, 288, 0},
		{"ext4 superblock", 1024, 2044, 1<<32 - 1},
		{"whole block", 0, disk.BlockBytes - 4, 0},
	} {
		version := func(fill byte) []byte {
			block := make([]byte, disk.BlockBytes)
			copy(block[c.start:], bytes.Repeat([]byte{fill}, c.end-c.start))
			binary.LittleEndian.PutUint32(block[c.end:], wire.CRC(0, block[c.start:c.end])^c.invert)
			return block
		}
		block := version(1)
		if SumOf(block) != SumOf(version(2)) || !HasOwnCRC(block) {
			t.Errorf("%s: checksums %x and %x, HasOwnCRC %t", c.name, SumOf(block), SumOf(version(2)), HasOwnCRC(block))
		}
		if block[c.start]++; HasOwnCRC(block) {
			t.Errorf("%s counts although its CRC is wrong", c.name)
		}
	}
	if HasOwnCRC(ZeroBlock[:]) {
		t.Error("zeros count")
	}
}
