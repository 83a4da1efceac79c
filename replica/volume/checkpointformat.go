package volume

import (
	"encoding/binary"
	"fmt"

	"trinas/replica/disk"
)

// CheckpointFormat returns the format of the checkpoint that is on disk now (checkpointfile.go). From 5
// on, it is 4 more than the format that it would have with CRC checksums.
func (v *Volume) CheckpointFormat() (int, error) {
	file, err := v.fs.Open(checkpointFile, disk.ReadOnly)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	head := make([]byte, headBytes)
	if n, err := file.ReadAt(head, 0); n < headBytes {
		return 0, fmt.Errorf("read %s: %w", v.fs.Path(checkpointFile), err)
	}
	return int(binary.LittleEndian.Uint32(head[len(checkpointMagic):])), nil
}
