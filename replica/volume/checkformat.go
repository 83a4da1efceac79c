package volume

import (
	"encoding/binary"
	"errors"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// ErrNewerFormat says that a newer version has written a checkpoint.
var ErrNewerFormat = errors.New("install the trinas version that wrote it")

// CheckFormat reads the header of the checkpoint in dir. It returns ErrNewerFormat if the header is intact
// and has a format that this version does not know. The volume may be open in another process.
func CheckFormat(fsys disk.FS, dir string) error {
	name := dir + "/" + checkpointFile
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return err
	}
	defer file.Close()
	b := make([]byte, headBytes)
	if n, err := file.ReadAt(b, 0); n < len(b) {
		return err
	}
	isIntact := binary.LittleEndian.Uint32(b[headBytes-4:]) == wire.CRC(0, b[:headBytes-4])
	if version := binary.LittleEndian.Uint32(b[8:]); isIntact && version > checkpointNewest {
		return fmt.Errorf("%s has format %d, and this version knows up to %d: %w", fsys.Path(name), version, checkpointNewest, ErrNewerFormat)
	}
	return nil
}
